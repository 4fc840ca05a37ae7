"""A retry with the same idempotency key counts once."""

from counter.crdt.errors import Reason
from counter.crdt.identifiers import Key
from counter.store import CounterStore
from counter.store.writes import Bounds, WriteOptions
from tests.helpers import HOUR, KEY, NOW, list_values, rejected, send_changes
from tests.store.pairs import create_pair, sync

DAY = 24 * HOUR


def test_replay_ignores_bounds():
    store = CounterStore()
    for _ in range(2):
        options = WriteOptions(bounds=Bounds(maximum=10))
        assert store.increment("a", 10, NOW, KEY, options).values == {"a": 10}


def test_smaller_id_wins_when_two_nodes_count_a_request():
    store, peer = create_pair()
    smaller = store.increment_many({"a": 1, "b": 2}, NOW, KEY).id
    peer.increment_many({"a": 1, "b": 2}, NOW, KEY)
    sync(store, peer)
    third = CounterStore()
    send_changes(store, third, limit=1)
    for node in (store, peer, third):
        assert list_values(node) == {"a": 1, "b": 2}
        assert node.increment_many({"a": 1, "b": 2}, NOW, KEY).id == smaller


def test_different_requests_accepted_under_one_key_both_count():
    store, peer = create_pair()
    order = store.increment("orders", 1, NOW, KEY).id
    revenue = peer.increment("revenue", 50, NOW, KEY).id
    sync(store, peer)
    for node in (store, peer):
        assert node.increment("orders", 1, NOW, KEY).id == order
        assert node.increment("revenue", 50, NOW, KEY).id == revenue
        assert list_values(node) == {"orders": 1, "revenue": 50}


def test_key_keeps_the_ttl_that_it_had_at_the_node_that_counted_it():
    store, peer = create_pair()
    for now in (NOW, NOW + 20):
        store.increment("a", 1, now, Key("key", ttl_s=10))
        send_changes(store, peer)
    assert store.value("a", NOW) == peer.value("a", NOW) == 2
    assert peer.increment("a", 1, NOW + 30, KEY).is_replay
    assert not peer.increment("a", 1, NOW + 31, KEY).is_replay


def test_batch_may_spell_one_counter_in_two_ways():
    store, peer = create_pair()
    for node in (store, peer):
        node.increment_many({"v@60m": 1, "v@1h": 2}, NOW, KEY)
    sync(store, peer)
    assert store.increment_many({"v@1h": 2, "v@60m": 1}, NOW, KEY).values["v@1h"] == 3
    with rejected(Reason.KEY_REUSED):
        store.increment_many({"v@60m": 2, "v@1h": 2}, NOW, KEY)


def test_replay_keeps_the_first_ttl():
    store = CounterStore()
    store.increment("a", 1, NOW, Key("key", 60))
    assert store.increment("a", 1, NOW + 60, Key("key", DAY)).is_replay
    assert not store.increment("a", 1, NOW + 61, Key("key", DAY)).is_replay
    assert store.increment("a", 1, NOW + DAY, Key("key", 60)).is_replay


def test_one_key_for_events_in_different_windows_is_not_a_retry():
    store, other = CounterStore(), CounterStore()
    store.increment("v@1h", 1, NOW, KEY, WriteOptions(at=NOW - 2 * HOUR))
    with rejected(Reason.KEY_REUSED):
        store.increment("v@1h", 1, NOW, KEY, WriteOptions(at=NOW))
    other.increment("v@1h", 1, NOW, KEY, WriteOptions(at=NOW))
    send_changes(other, store)
    assert [store.value("v@1h", NOW - hours * HOUR) for hours in (2, 1, 0)] == [1, 0, 1]
