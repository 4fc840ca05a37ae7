"""The limit on idempotency keys."""

import pytest

from counter.config import Config
from counter.crdt.containers import Interval
from counter.crdt.errors import Reason
from counter.crdt.identifiers import Key
from counter.store import CounterStore
from counter.store.limits import ITEMS_PER_LOCK
from tests.helpers import HOUR, KEY, NOW, rejected, send_changes
from tests.store.pairs import SECOND_REPLICA, create_pair

DAY = 24 * HOUR


def test_full_table_rejects_keys_until_old_ones_expire():
    store = CounterStore(Config(max_idempotency_keys=3))
    store.increment_many({"a": 1, "b": 1}, NOW, Key("first", HOUR))
    with rejected(Reason.KEYS_FULL):
        store.increment_many({"a": 1, "b": 1}, NOW + HOUR, Key("second", HOUR))
    store.increment("a", 1, NOW + HOUR, Key("third", HOUR))
    assert store.sizes()["idempotency_keys"] == 3  # A batch takes one slot per counter.
    store.increment_many({"a": 1, "b": 1}, NOW + HOUR + 1, Key("second", HOUR))
    assert store.value("a", NOW) == 3


def test_long_lived_keys_fill_half_of_the_table_until_they_expire():
    store = CounterStore(Config(max_idempotency_keys=4))
    store.increment_many({"a": 1, "b": 1}, NOW, Key("first", DAY))
    with rejected(Reason.KEYS_FULL):
        store.increment("a", 1, NOW + DAY, Key("second", HOUR + 1))
    store.increment_many({"a": 1, "b": 1}, NOW + DAY, Key("default", HOUR))
    store.increment("a", 1, NOW + DAY + 60, Key("second", HOUR + 1))


def test_expired_key_makes_room_however_many_sessions_are_live():
    sessions = [f"{number:032x}/{SECOND_REPLICA}" for number in range(2500)]
    _, home = create_pair(max_idempotency_keys=len(sessions) + 1)
    for session in sessions:
        home.increment("a", 1, NOW, Key(session, HOUR, 1))
    home.increment("a", 1, NOW + 10, Key("expired", HOUR))
    for session in sessions:
        home.increment("a", 1, NOW + HOUR, Key(session, HOUR, 2))

    assert not home.increment("a", 1, NOW + HOUR + 20, Key("new", HOUR)).is_replay
    assert home.increment("a", 1, NOW + HOUR + 20, Key(sessions[0], HOUR, 2)).is_replay


def test_long_lived_key_makes_room_as_soon_as_it_has_expired():
    store = CounterStore(Config(max_idempotency_keys=2))
    store.increment("a", 1, NOW + 1, Key("first", 40 * DAY))
    assert not store.increment("a", 1, NOW + 40 * DAY + 2, Key("second", DAY)).is_replay


def test_rejected_long_lived_key_does_not_evict_other_keys():
    store = CounterStore(Config(max_idempotency_keys=4))
    store.increment_many({"a": 1, "b": 1}, NOW, Key("first", DAY))
    store.increment("a", 1, NOW, Key("expired", HOUR))
    with rejected(Reason.KEYS_FULL):
        store.increment("a", 1, NOW + 2 * HOUR, Key("second", DAY))
    assert store.sizes()["idempotency_keys"] == 3


@pytest.mark.parametrize(("ttl_s", "room"), [(60, 2000), (HOUR, 2000), (DAY, 1000)])
def test_replicated_keys_stay_within_the_limit_while_a_peer_is_dead(ttl_s, room):
    store, peer = create_pair(max_idempotency_keys=2000)
    for step in range(6):
        now = NOW + step * (ttl_s + 1)
        for number in range(1000):
            store.increment("a", 1, now, Key(f"{step}/{number}", ttl_s))
        send_changes(store, peer)
        peer.expiry.run(Interval(until=now), acked={})
        assert peer.sizes()["idempotency_keys"] == min(room, 1000 * (step + 1))
        assert peer.increment("a", 1, now, Key(f"{step}/0", ttl_s)).is_replay


def test_write_leaves_a_large_excess_to_the_sweep():
    store, peer = CounterStore(Config(max_idempotency_keys=10)), CounterStore()
    for number in range(3 * ITEMS_PER_LOCK):
        peer.increment("a", 1, NOW, Key(f"old/{number}", HOUR))
    send_changes(peer, store)
    store.increment("a", 1, NOW + HOUR + 1, KEY)
    assert store.sizes()["idempotency_keys"] == 2 * ITEMS_PER_LOCK + 1
    store.expiry.run(Interval(until=NOW + HOUR + 1), acked={})
    assert store.sizes()["idempotency_keys"] == 1
