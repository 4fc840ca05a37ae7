"""Expired windows are removed."""

import pickle

from counter.crdt.containers import Interval
from counter.store import CounterStore
from tests.helpers import HOUR, NOW, list_values
from tests.store.pairs import create_pair, sync


def test_window_is_removed_a_minute_after_it_expires():
    store = CounterStore()
    start = 1000 * HOUR
    store.increment("w@1h:2", 1, start)
    store.expiry.run(Interval(until=start + 3 * HOUR + 59), acked={})
    assert store.value("w@1h:2", start) == 1
    store.expiry.run(Interval(until=start + 3 * HOUR + 60), acked={})
    assert store.value("w@1h:2", start) == 0
    assert list_values(store) == {}


def test_wrong_horizon_has_no_lasting_effect():
    store, peer = create_pair()
    store.expiry.run(Interval(until=NOW + 1000 * HOUR), acked={})
    for node in (store, peer):
        node.increment("w@1h", 1, NOW)
    sync(store, peer)
    store.expiry.run(Interval(until=NOW), acked={})
    assert store.value("w@1h", NOW) == 2


def test_a_lone_store_forgets_the_names_of_deleted_windows_once_they_expire():
    store = CounterStore()
    store.increment("unusual@1s:1", 1, NOW)
    store.resets.delete("unusual@1s", NOW)
    store.expiry.run(Interval(until=NOW + HOUR), acked={})
    assert b"unusual" not in pickle.dumps(store._state)
