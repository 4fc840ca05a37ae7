"""The tests of one worker share a browser, so each must leave nothing behind for the next."""

import pytest

from tests.dashboard.isolation import isolate
from tests.dashboard.page import Page

pytestmark = pytest.mark.heavy

READ_STATE = """return {
  storage: {...sessionStorage, ...localStorage},
  history: history.length,
  zone: Intl.DateTimeFormat().resolvedOptions().timeZone,
  viewport: [innerWidth, innerHeight, matchMedia("(prefers-color-scheme: dark)").matches],
  isInjected: "isInjected" in window,
}"""


def test_next_test_starts_like_the_first(chromium, node, tmp_path):
    page = Page(chromium)
    script = {"source": "window.isInjected = true"}
    last_steps = [
        lambda: chromium.get(f"{node.url}/#counter=a"),
        lambda: chromium.get("about:blank"),
        lambda: chromium.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", script),
        lambda: None,
    ]
    states = []
    for last_step in last_steps:
        with isolate(chromium, tmp_path):
            page.open(node)
            states.append(chromium.execute_script(READ_STATE))
            chromium.execute_script("sessionStorage.a = localStorage.b = 1")
            page.set_layout(390, "dark")
            page.set_zone("Asia/Kolkata")
            last_step()
    assert states == [states[0]] * len(last_steps)
