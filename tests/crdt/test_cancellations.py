"""A cancellation lasts as long as the windows that it corrects."""

import pytest

from counter.crdt.containers import Interval
from counter.crdt.identifiers import Key
from counter.store import CounterStore
from tests.helpers import ALL, HOUR, NOW, send_changes, stored
from tests.store.pairs import create_pair, sync


def cancellation_digest(store):
    return store.cancellation_summary().digest


@pytest.fixture
def pair_with_duplicates():
    """Return two synced stores with two cancellations, of which only the first can expire."""
    store, peer = create_pair()
    for node in (store, peer):
        node.increment("w@1s:1", 1, NOW, Key("windowed", HOUR))
        node.increment_many({"w@1s:1": 1, "a": 1}, NOW, Key("mixed", HOUR))
    sync(store, peer)
    return store, peer


def test_cancellation_expires_with_its_windows(pair_with_duplicates):
    store, peer = pair_with_duplicates
    store.expiry.run(Interval(until=NOW + 3 * HOUR), store.vector())
    assert [node.sizes()["cancellations"] for node in (store, peer)] == [1, 2]
    assert cancellation_digest(peer) != cancellation_digest(store)

    joiner = CounterStore()
    send_changes(store, joiner)
    assert stored(joiner) == {"a": 1}
    assert cancellation_digest(joiner) == cancellation_digest(store)


def test_log_position_stays_valid_when_earlier_cancellations_expire(pair_with_duplicates):
    store, _ = pair_with_duplicates
    first_page, position = store.cancellations_after(0, limit=1)
    assert len(first_page) == 1
    remainder = store.cancellations_after(position, ALL)

    store.expiry.run(Interval(until=NOW + 3 * HOUR), store.vector())
    assert store.cancellations_after(position, ALL) == remainder
    assert store.cancellations_after(0, ALL) == remainder
