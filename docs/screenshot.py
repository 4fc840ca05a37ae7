#!/usr/bin/env python3
"""Regenerate dashboard.png from a three-node cluster with invented traffic.

Run it from the project's root as `python -m docs.screenshot`. It requires chromium and
chromedriver, and looks best with the Inter font.
"""

import contextlib
import time
from pathlib import Path
from unittest import mock

from tests.dashboard import website
from tests.dashboard.page import Page
from tests.helpers import run_node, start_browser, wait_until


def main() -> None:
    real_time = time.time
    offset = website.NOW.timestamp() - real_time()
    with contextlib.ExitStack() as stack:
        stack.enter_context(mock.patch("time.time", lambda: real_time() + offset))
        options = {"cluster": "example.com", "time_zone": website.ZONE.key}
        node = stack.enter_context(run_node(**options))
        website.send_visits(node, website.invent_visits(attempts=60_000))
        for _ in range(2):
            stack.enter_context(run_node(**options, peers=(node.address,)))
        wait_until(lambda: len(node.list_active_peers()) == 2)

        page = Page(stack.enter_context(start_browser()))
        page.set_layout(1240, "light", height=900, scale=2)
        page.open(node, "period=last-month")
        page.wait_for("#health", "3 nodes up")
        page.browser.save_screenshot(Path(__file__).with_name("dashboard.png"))


if __name__ == "__main__":
    main()
