"""A reset erases what it has seen, and of concurrent resets one value counts."""

import pytest

from counter.store import CounterStore
from tests.helpers import KEY, NOW, dump, list_values, send_changes, stored
from tests.store.pairs import create_pair, sync


def test_reset_erases_only_the_increments_it_has_seen():
    store, peer = create_pair()
    store.increment("a", 5, NOW)
    send_changes(store, peer)
    store.increment("a", 2, NOW)
    assert peer.resets.reset("a", 0, NOW).values == {"a": 0}
    send_changes(peer, store)
    assert store.value("a", NOW) == 2


@pytest.mark.parametrize("key", [None, KEY])
@pytest.mark.parametrize(("first", "second", "winner"), [(9, 9, 9), (7, 5, 5), (7, 0, 7)])
def test_only_one_value_of_concurrent_resets_counts(first, second, winner, key):
    store, peer = create_pair()
    store.resets.reset("a", first, NOW, key)
    store.increment("a", 100, NOW)
    peer.resets.reset("a", second, NOW, key)
    sync(store, peer)
    assert stored(store) == stored(peer) == {"a": winner + 100}
    assert store.resets.reset("a", 3, NOW).values == {"a": 3}


def test_of_concurrent_resets_of_a_window_the_longest_retention_wins():
    store, peer = create_pair()
    store.resets.reset("w@1h:9", 9, NOW)
    peer.resets.reset("w@1h:2", 2, NOW)
    sync(store, peer)
    assert store.value("w@1h", NOW) == peer.value("w@1h", NOW) == 9
    store.resets.delete("w@1h", NOW)
    assert list_values(store) == {}


def test_deleting_a_series_frees_its_name_and_spares_concurrent_increments():
    store, peer = create_pair(max_counters=1)
    store.increment("w@1h", 5, NOW)
    sync(store, peer)
    peer.increment("w@1h:99", 2, NOW)
    store.resets.delete("w@1h", NOW)
    store.increment("other", 1, NOW)
    sync(store, peer)
    assert list_values(store) == list_values(peer) == {"other": 1, "w@1h:99": 2}


def test_resets_do_not_grow_with_the_number_of_restarts():
    store = CounterStore()
    for _ in range(20):
        previous = store
        store = CounterStore()
        send_changes(previous, store)
        store.resets.mark_stable(store.vector())
        assert store.increment("quota", 1, NOW).values == {"quota": 1}
        store.resets.reset("quota", 0, NOW)
    assert max(len(delta.resets["quota"].baselines) for delta in dump(store)) == 2


def test_deleted_counter_is_unlisted_until_it_is_incremented():
    store, peer = create_pair()
    store.increment_many({"a": 5, "b": 1, "zero": 1}, NOW)
    store.increment("zero", -1, NOW)
    store.resets.reset("a", 0, NOW)
    send_changes(store, peer)
    for node in (store, peer):
        assert list_values(node) == {"b": 1, "zero": 0}

    peer.increment("a", 1, NOW)
    peer.increment("a", -1, NOW)
    send_changes(peer, store)
    assert list_values(store) == list_values(peer) == {"a": 0, "b": 1, "zero": 0}


def test_a_reset_is_complete_without_the_earlier_reset_of_another_node():
    counting, first, second, observer = (CounterStore() for _ in range(4))
    counting.increment("a", 5, NOW)
    send_changes(counting, first)
    first.resets.reset("a", 1, NOW)
    send_changes(first, second)
    second.resets.reset("a", 0, NOW)
    for change in dump(second):
        if change.replica != first.ownership.replica:
            observer.merge(change)
    assert observer.value("a", NOW) == 0


def test_a_value_that_lost_to_a_longer_retention_stays_erased():
    one, other = create_pair()
    one.resets.reset("a@1h:100", 5, NOW)
    other.resets.reset("a@1h:200", 7, NOW)
    sync(one, other)
    assert one.value("a@1h", NOW) == 7
    one.resets.reset("a@1h", 0, NOW)
    assert one.value("a@1h", NOW) == 0
