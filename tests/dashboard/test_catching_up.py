"""The dashboard's warning while its node fetches the writes that it has missed."""

import json
import threading

import pytest

from counter.errors import Reason, Rejected
from counter.store.store import Store
from tests.helpers import wait_until, write_private

pytestmark = pytest.mark.heavy

# Records each state of the page that has neither a warning nor hidden buttons.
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


# Plays the polls of a story, and returns whether the page warns after each GET /peers.
PLAY = """
const [polls, done] = arguments;
const {ApiError} = await import("dashboard/api.js");
const {CatchUp} = await import("dashboard/catchup.js");
const catchUp = new CatchUp();
const played = [];
for (const poll of polls) {
  if (poll === "outage") {
    catchUp.recordOutage();
    played.push(poll);
    continue;
  }
  const [healths, response] = poll;
  catchUp.recordPeers(healths.split(" ").filter(Boolean).map(health => (
    {state: health === "dead" ? "dead" : "active", reachable: health === "up"})));
  const warns = catchUp.isUnderWay;
  let received = null;
  const hasFetched = await catchUp.fetchMissedWrites(async () => {
    received = response ?? "an unexpected fresh read";
    if (response >= 400) throw new ApiError(response, "failed");
    return {nodes: response};
  });
  if (hasFetched) catchUp.recordNewNumbers();
  played.push([healths, received, warns]);
}
done(played);
"""

# A poll is (the peers' health, the fresh read's `nodes` or error status, whether the page warns).
# None means that no fresh read is sent.
STORIES = {
    "no outage, while peers join, miss heartbeats and die": [
        (healths, None, False) for healths in ("", "up", "up silent", "up up", "up dead")
    ],
    "the node takes its peer for dead at first": [
        "outage",
        ("dead", 1, True),
        ("up", 504, True),
        ("up", 2, True),
        ("up", None, False),
        ("up up", None, False),
    ],
    "the read misses a peer that was up": [
        "outage",
        ("up", 1, True),
        ("up", 2, True),
        ("up", None, False),
    ],
    "a peer hangs, is declared dead, and returns": [
        "outage",
        ("up silent", 504, True),
        ("up dead", 2, True),
        ("up dead", None, False),
        ("up up", 3, True),
        ("up up", None, False),
    ],
    "a partition heals": [("dead", None, False), ("up", 2, True), ("up", None, False)],
    "a peer stays active but unreachable": [
        "outage",
        *[("up silent", 504, True)] * 60,
        ("up silent", None, False),
    ],
    "the node restarts alone, and is then called": [
        "outage",
        ("", None, False),
        ("up", 503, True),
        ("up", 2, True),
        ("up", None, False),
    ],
    "the read is refused": ["outage", ("up", 401, True), ("up", None, False)],
}


def test_fresh_reads_are_sent_only_while_writes_may_be_missing(page, node):
    page.open(node)
    played = {name: page.browser.execute_async_script(PLAY, STORIES[name]) for name in STORIES}
    assert played == json.loads(json.dumps(STORIES))
