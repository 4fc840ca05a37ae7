"""The dashboard's warning while its node fetches the writes that it has missed."""

import threading

import pytest

from counter.errors import Reason, Rejected
from counter.store.store import Store
from tests.helpers import wait_until, write_private

pytestmark = pytest.mark.heavy

# Records each total that the page shows without a warning, or with its edit buttons.
RECORD_UNWARNED_TOTALS = """
window.unwarnedTotals = new Set();
new MutationObserver(() => {
  const hasButtons = document.querySelector(".set").checkVisibility({visibilityProperty: true});
  if (hasButtons || !document.querySelector("#problem").textContent) {
    unwarnedTotals.add(document.querySelector(".total").textContent);
  }
}).observe(document.body, {subtree: true, childList: true, attributes: true, characterData: true});
"""


def test_warning_stays_until_the_missed_writes_are_shown(page, start_node, tmp_path, monkeypatch):
    tokens = write_private(tmp_path / "tokens", "write shop shop/\n")
    secret = write_private(tmp_path / "secret", "s" * 32)
    node = start_node(token_file=tokens, secret_file=secret)
    peer = start_node(token_file=tokens, secret_file=secret, peers=(node.address,))
    peer.headers["Authorization"] = "Bearer shop"
    wait_until(lambda: peer.get("/readyz").ok)
    peer.post("/increment/shop/orders?acks=2").raise_for_status()
    page.open(node, "counter=shop/orders")
    with page.reloading():
        page.find("#token").send_keys("shop", "\n")
    page.wait_for_total(1)
    page.wait_for("#health", "2 nodes up")

    may_merge = threading.Event()
    merge = Store.merge

    def merge_when_allowed(store, delta):
        if store is node.app.store and not may_merge.is_set():
            raise Rejected(Reason.NOT_READY, "not yet")
        return merge(store, delta)

    monkeypatch.setattr(Store, "merge", merge_when_allowed)
    with page.fail_requests(f"{node.url}/*"):
        peer.post("/increment/shop/orders?amount=233").raise_for_status()
        page.wait_for("#problem", "This node is not responding")
        page.browser.execute_script(RECORD_UNWARNED_TOTALS)
    page.wait_for("#problem", "This node is catching up")
    assert page.read(".total") == "1"

    may_merge.set()
    wait_until(lambda: not page.read_all("#problem"))
    assert page.read_all(".actions button") == ["+1", "Set…", "Delete…"]
    assert page.browser.execute_script("return [...unwarnedTotals]") == ["234"]
