"""Incrementing, reading and merging."""

import random
import threading

import pytest

from counter.crdt.identifiers import MAX_SEQUENCE
from counter.datafile.backups import stored_values
from counter.store import CounterStore
from tests.helpers import HOUR, NOW, dump, list_values, send_changes, stored
from tests.store.pairs import FIRST_REPLICA, create_pair, make_empty_delta, sync


def test_value_is_the_sum_of_all_replicas():
    store, peer = create_pair()
    store.increment("a", 17, NOW)
    peer.increment("a", 3, NOW)
    sync(store, peer)
    assert store.value("a", NOW) == peer.value("a", NOW) == 20


def test_merge_ignores_a_duplicate():
    store, peer = create_pair()
    increment_id = store.increment("a", 5, NOW).id
    [delta] = dump(store)
    assert not peer.has_applied(increment_id)
    assert [peer.merge(delta), peer.merge(delta)] == [True, False]
    assert peer.has_applied(increment_id)
    assert peer.value("a", NOW) == 5


def test_peer_cannot_write_to_our_replica():
    """A forged delta could push our next sequence number beyond what peers and files accept."""
    store, peer = create_pair()
    store.increment("a", 1, NOW)
    assert not store.merge(make_empty_delta(FIRST_REPLICA, through=MAX_SEQUENCE))
    store.increment("a", 1, NOW)
    send_changes(store, peer)
    assert stored(peer) == {"a": 2}


def test_listing_stays_sorted_as_counters_come_and_go():
    store = CounterStore()
    values = {f"c{number:04}": 1 for number in random.Random(1).sample(range(5000), 5000)}
    store.increment_many(values, NOW)
    for number in range(1000, 3000):
        store.resets.reset(f"c{number}", 0, NOW)
        del values[f"c{number}"]
    assert list(list_values(store)) == sorted(values)
    assert list(store.copy_counters(["c"], "c0999", 2)) == [("c0999", 1), ("c3000", 1)]


def test_concurrent_writers_lose_nothing_and_batches_replicate_atomically():
    store, peer = create_pair()

    def write_repeatedly():
        for _ in range(2000):
            store.increment("a", 1, NOW)
            store.increment_many({"b": 1, "c": 1}, NOW)

    threads = [threading.Thread(target=write_repeatedly) for _ in range(3)]
    for thread in threads:
        thread.start()
    while any(thread.is_alive() for thread in threads):
        send_changes(store, peer)
        assert peer.value("b", NOW) == peer.value("c", NOW)
    send_changes(store, peer)
    assert stored(peer) == {"a": 6000, "b": 6000, "c": 6000}


@pytest.mark.parametrize("prefix", ["", "a"])
def test_a_copy_is_not_affected_by_later_writes(prefix):
    store = CounterStore()
    store.increment_many({f"m{number}@1h": 1 for number in range(100)}, NOW)
    store.increment_many({"a": 5, "a@1h": 5, "a@1d": 5}, NOW)
    before = stored_values(store.copy_counters([prefix]))
    copy = store.copy_counters([prefix])
    store.increment_many({"a": 1, "a@1h": 1, "ab": 1}, NOW)
    store.increment("a@1h", 1, NOW + HOUR)
    store.resets.delete("a@1d", NOW)
    assert stored_values(copy) == before


def test_heartbeats_can_read_the_summary_during_a_merge():
    store, peer = create_pair()
    peer.increment("a", 1, NOW)
    seen = []
    # Subscribers run inside the merge, so these reads would deadlock if they took the lock.
    store.subscriptions.add(lambda: seen.append((store.vector(), store.cancellation_summary())))
    send_changes(peer, store)
    assert seen == [(peer.vector(), peer.cancellation_summary())]
