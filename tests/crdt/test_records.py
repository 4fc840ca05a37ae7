"""Idempotency records take little memory, and are freed in time."""

import tracemalloc
import uuid

import pytest

from counter.crdt.containers import Interval
from counter.crdt.identifiers import Key
from counter.store import CounterStore
from tests.helpers import HOUR, KEY, NOW, send_changes
from tests.store.pairs import create_pair, session_key

DAY = 24 * HOUR


@pytest.mark.parametrize("key", [KEY, session_key(1)])
def test_record_expires_after_two_windows_once_all_peers_have_it(key):
    for store in create_pair():
        store.increment("a", 1, NOW, key)
        store.expiry.run(Interval(until=NOW + 2 * HOUR + 1), acked={})
        store.expiry.run(Interval(until=NOW + 2 * HOUR - 1), store.vector())
        assert store.increment("a", 1, NOW, key).is_replay
        store.expiry.run(Interval(until=NOW + 2 * HOUR + 1), store.vector())
        assert not store.increment("a", 1, NOW, key).is_replay


def test_each_key_is_freed_within_twice_its_ttl():
    ttls = [60, 600, HOUR, DAY, 40 * DAY]
    store = CounterStore()
    for number in range(1000):
        for ttl_s in reversed(ttls):
            store.increment("a", 1, NOW, Key(f"{ttl_s}/{number}", ttl_s))
    for remaining, ttl_s in zip(range(4000, -1, -1000), ttls, strict=True):
        store.expiry.run(Interval(until=NOW + ttl_s), store.vector())
        assert store.increment("a", 1, NOW + ttl_s, Key(f"{ttl_s}/0", HOUR)).is_replay
        store.expiry.run(Interval(until=NOW + 2 * ttl_s + 1), store.vector())
        joiner = CounterStore()
        send_changes(store, joiner, limit=700)
        assert store.sizes()["idempotency_keys"] == joiner.sizes()["idempotency_keys"] == remaining


def test_record_from_the_future_does_not_block_expiry():
    store = CounterStore()
    store.increment("a", 1, NOW + 1000 * HOUR, Key("future", HOUR))
    for now in (NOW, NOW + 3 * HOUR):
        store.increment("a", 1, now, Key("present", HOUR))
        store.expiry.run(Interval(until=now + 3 * HOUR), store.vector())
        assert store.sizes()["idempotency_keys"] == 1


def test_key_takes_less_than_300_bytes():
    store = CounterStore()
    tracemalloc.start()
    for _ in range(5000):
        store.increment("shop/orders", 1, NOW, Key(str(uuid.uuid4()), HOUR))
    size, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert size / 5000 < 300
