"""The limits on counters, windows and tombstones."""

from counter.config import Config
from counter.crdt.errors import Reason
from counter.store import CounterStore
from tests.helpers import NOW, list_values, rejected, send_changes
from tests.store.pairs import create_pair


def test_series_stops_counting_towards_the_limit_when_its_window_ends():
    store = CounterStore(Config(max_counters=1))
    store.increment("old@10s", 1, NOW)
    with rejected(Reason.COUNTERS_FULL):
        store.increment("new@10s", 1, NOW + 9)
    store.increment("new@10s", 1, NOW + 11)
    assert store.value("old@10s", NOW) == 1


def test_windows_have_their_own_limit():
    store = CounterStore(Config(max_windows=1))
    store.increment("w@1s", 1, NOW)
    with rejected(Reason.WINDOWS_FULL):
        store.increment_many({"a": 1, "w@1s": 1}, NOW + 1)
    assert list_values(store) == {"w@1s": 1}


def test_deleting_trades_a_counter_for_a_tombstone():
    store, peer = create_pair(max_counters=1, max_tombstones=1)
    store.increment("a", 1, NOW)
    for name in ("unknown", "a", "a", "unknown"):
        store.resets.reset(name, 0, NOW)
    send_changes(store, peer)
    for node in (store, peer):
        node.increment("b", 1, NOW)
        with rejected(Reason.TOMBSTONES_FULL):
            node.resets.reset("b", 0, NOW)
        assert (node.sizes()["counters"], node.sizes()["tombstones"]) == (1, 1)
