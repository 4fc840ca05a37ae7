"""What clients and other nodes see of a counter."""

import threading
from unittest.mock import Mock

import pytest

from counter.crdt.bounds import Bounds
from counter.crdt.changes import Delta
from counter.crdt.errors import KeyReused, Stopped, TooManyKeys
from counter.crdt.identifiers import MAX_SEQUENCE, format_increment_id
from counter.crdt.store import MARGIN_S, CounterStore
from counter.crdt.windows import parse_series
from tests.helpers import ALL, NOW, list_values, send_changes

HOUR = 3600.0
REPLICA = "33333333-0000-8000"


def create_pair():
    """Return two counters.  The replica of the first one is smaller."""
    first = CounterStore(new_replica=lambda: "11111111-0000-8000")
    second = CounterStore(new_replica=lambda: "22222222-0000-8000")
    return first, second


def test_repetition_is_answered_although_it_would_be_beyond_the_bounds():
    counter = CounterStore()
    for _ in range(2):
        counted = counter.increment_many({"a": 10}, NOW, "key", Bounds(most=10))
        assert counted.values == {"a": 10}


def test_smaller_dot_is_kept():
    """Two nodes count a request twice while they cannot reach each other, but not later."""
    counter, peer = create_pair()
    smaller = counter.increment_many({"a": 1, "b": 2}, NOW, "key").dot
    larger = peer.increment_many({"a": 1, "b": 2}, NOW, "key").dot
    send_changes(peer, counter)
    (cancellation,) = counter.cancellations()
    assert cancellation == f"{format_increment_id(larger)}/{format_increment_id(smaller)}"
    assert counter.deltas_after({cancellation: 0}, ALL) == []  # a peer may ask for it
    assert cancellation not in counter.vector()

    third = CounterStore()
    send_changes(counter, third, limit=1)
    send_changes(counter, peer)
    for node in (counter, peer, third):
        assert list_values(node) == {"a": 1, "b": 2}
        assert node.increment_many({"a": 1, "b": 2}, NOW, "key").dot == smaller


def test_a_key_has_the_window_of_the_node_that_counted_it():
    """So nodes with different windows agree, and a longer one changes no earlier counts."""
    counter = CounterStore(key_window_s=10)
    peer = CounterStore(key_window_s=HOUR)
    for now in (NOW, NOW + 20):
        counter.increment_many({"a": 1}, now, "key")
        send_changes(counter, peer)
    assert counter.value("a", NOW) == peer.value("a", NOW) == 2
    assert peer.increment_many({"a": 1}, NOW + 30, "key").is_replay
    assert not peer.increment_many({"a": 1}, NOW + 31, "key").is_replay


def test_a_batch_may_name_a_counter_twice():
    """Two names may mean the same windows, such as v@60m and v@1h."""
    counter = CounterStore()
    counter.increment_many({"v@60m": 1, "v@1h": 2}, NOW, "key")
    assert counter.increment_many({"v@1h": 2, "v@60m": 1}, NOW, "key").is_replay
    with pytest.raises(KeyReused):
        counter.increment_many({"v@60m": 2, "v@1h": 2}, NOW, "key")


def test_number_of_keys_is_limited():
    """At the limit, a key is forgotten after one window.  Until then, new keys are refused.

    A batch needs as many keys as it has counters, because it takes more memory.
    """
    counter = CounterStore(max_keys=3)
    counter.increment_many({"a": 1, "b": 1}, NOW, "first")
    with pytest.raises(TooManyKeys):
        counter.increment_many({"a": 1, "b": 1}, NOW + HOUR, "second")
    counter.increment_many({"a": 1}, NOW + HOUR, "third")
    assert counter.sizes()["idempotency_keys"] == 3
    counter.increment_many({"a": 1, "b": 1}, NOW + HOUR + 1, "second")
    assert counter.value("a", NOW) == 3


def test_key_is_forgotten_after_two_windows_if_all_peers_hold_it():
    counter = CounterStore()
    replica, sequence = counter.increment_many({"a": 1}, NOW, "key").dot
    confirmed = {replica: sequence}
    counter.expire(NOW + 2 * HOUR + 1, {})
    counter.expire(NOW + 2 * HOUR - 1, confirmed)
    assert counter.increment_many({"a": 1}, NOW, "key").is_replay
    counter.expire(NOW + 2 * HOUR + 1, confirmed)
    assert not counter.increment_many({"a": 1}, NOW, "key").is_replay


def test_windows_are_removed_a_margin_after_their_end():
    counter = CounterStore()
    start = 1000 * HOUR
    expiry = start + 3 * HOUR
    counter.increment("w@1h:2", 1, start)
    counter.expire(expiry + 59, {})
    assert counter.value("w@1h:2", start) == 1
    counter.expire(expiry + 60, {})
    assert counter.value("w@1h:2", start) == 0
    assert counter.list_by_name("", "", 10, start) == ({}, None)


@pytest.mark.parametrize("text", ["w", "w@", "w@0h", "w@1h:1001", "w@367d", "@1h"])
def test_wrong_series_is_refused(text):
    with pytest.raises(ValueError, match="window"):
        parse_series(text)


def test_reset_erases_only_held_increments():
    """An increment that has not reached the resetting node survives."""
    counter, peer = create_pair()
    counter.increment("a", 5, NOW)
    send_changes(counter, peer)
    counter.increment("a", 2, NOW)
    assert peer.reset("a", 0, NOW).values == {"a": 0}
    send_changes(peer, counter)
    assert counter.value("a", NOW) == 2


def test_long_delta_is_sent_in_pages():
    """A page has no effect before the last one, and counters may change in the meantime."""
    counter, peer = create_pair()
    amounts = {f"c{number}": 1 for number in range(100)}
    counter.increment_many(amounts, NOW)
    (page,) = counter.deltas_after({counter.replica: 0}, limit=60)
    assert not peer.merge(page)
    assert peer.contents() == {}

    counter.increment("c1", 1, NOW)
    counter.increment("c99", 1, NOW)
    assert send_changes(counter, peer, limit=60) == [True]
    assert list_values(peer) == list_values(counter)


def test_a_page_must_not_be_older_than_the_pages_before_it():
    """A counter that changed in between would be missing from all of them."""
    counter, older = create_pair()
    for number in range(10):
        counter.increment(f"c{number}", 1, NOW)
    send_changes(counter, older)
    counter.increment("c0", 1, NOW)
    peer = CounterStore()
    (page,) = counter.deltas_after({counter.replica: 0}, limit=5)
    assert "c0" not in page.entries
    assert not peer.merge(page)
    (rest,) = older.deltas_after({page.replica: page.page_end}, ALL)
    assert not peer.merge(rest)
    assert peer.contents() == {}


def test_replica_is_continued_by_a_new_node():
    """A node that stops hands its replica to a peer, and the peer to a node that joins."""
    counter, peer = create_pair()
    counter.increment("a", 1, NOW)
    send_changes(counter, peer)
    counter.stop()
    spares = counter.release_replicas()
    with pytest.raises(Stopped):
        counter.increment("a", 1, NOW)

    peer.increment("b", 1, NOW)  # otherwise the peer would keep the spare for itself
    peer.adopt_replicas(spares)
    joining = CounterStore()
    joining.adopt_replicas(peer.release_replicas())
    send_changes(peer, joining)
    dot = joining.increment("a", 1, NOW).dot
    assert dot == (*spares, 2)
    assert peer.release_replicas() == {}


def test_spare_is_kept_for_the_first_increment():
    """A node that has not counted yet needs a replica itself."""
    counter, peer = create_pair()
    counter.increment("a", 1, NOW)
    send_changes(counter, peer)
    counter.stop()
    spares = counter.release_replicas()
    peer.adopt_replicas(spares)
    assert peer.release_replicas() == {}
    dot = peer.increment("a", 1, NOW).dot
    assert dot == (*spares, 2)


def test_erased_counters_are_not_listed():
    """A counter disappears from lists when it is reset to 0, until it is incremented again."""
    counter, peer = create_pair()
    counter.increment("a", 5, NOW)
    counter.increment_many({"b": 1, "zero": 0}, NOW)
    counter.reset("a", 0, NOW)
    send_changes(counter, peer)
    for node in (counter, peer):
        assert list_values(node) == {"b": 1, "zero": 0}
        assert node.list_largest("", 10, NOW) == {"b": 1, "zero": 0}

    peer.increment_many({"a": 1}, NOW)
    peer.increment_many({"a": -1}, NOW)
    assert list_values(peer) == {"a": 0, "b": 1, "zero": 0}


def test_counter_tells_what_it_has_forgotten():
    """A data file forgets the same windows and keys."""
    counter = CounterStore(key_window_s=100)
    counter.increment_many({"a@1s:1": 1}, NOW, key="old")
    counter.increment_many({"a": 1}, NOW + 150, key="new")
    assert counter.sizes()["windows"] == 1
    assert counter.forgotten()[1] == NOW - MARGIN_S
    counter.expire(NOW + 250, confirmed=counter.contents())
    assert counter.forgotten() == (NOW + 190, NOW + 150 - MARGIN_S)
    assert counter.sizes()["windows"] == 0


def test_no_other_node_writes_to_the_replica_of_a_counter():
    """Its next sequence would be too large for all peers, and for its data file."""
    counter, peer = create_pair()
    replica, _ = counter.increment("a", 1, NOW).dot
    forged = Delta(replica, 0, MAX_SEQUENCE, MAX_SEQUENCE, {}, uses=[], resets={})
    assert not counter.merge(forged)
    counter.increment("a", 1, NOW)
    send_changes(counter, peer)
    assert list_values(peer) == {"a": 2}


@pytest.mark.parametrize("through", [0, MAX_SEQUENCE])
def test_a_spare_that_cannot_be_continued_is_ignored(through):
    counter, peer = create_pair()
    if through > 0:
        counter.merge(Delta(REPLICA, 0, through, through, {}, uses=[], resets={}))
    counter.adopt_replicas({REPLICA: through})
    counter.increment("a", 1, NOW)
    assert counter.release_replicas() == {}
    send_changes(counter, peer)
    assert list_values(peer) == {"a": 1}


def test_callback_is_called_once_after_the_next_change():
    counter, peer = create_pair()
    for change in (
        lambda: counter.increment("a", 1, NOW),
        lambda: counter.increment_many({"a": 1}, NOW, "key"),
        lambda: counter.reset("a", 0, NOW),
        lambda: send_changes(peer, counter),
        counter.stop,  # there will be no further change
    ):
        peer.increment("a", 1, NOW)
        callback = Mock()
        counter.subscribe(callback)
        change()
        callback.assert_called_once()


def test_callback_can_be_removed():
    counter = CounterStore()
    callback = Mock()
    counter.subscribe(callback)
    counter.unsubscribe(callback)
    counter.increment("a", 1, NOW)
    callback.assert_not_called()


def test_threads_can_count_at_the_same_time():
    """No increment gets lost, and a peer never receives half of a batch."""
    counter = CounterStore()
    peer = CounterStore()

    def count():
        for _ in range(2000):
            counter.increment("a", 1, NOW)
            counter.increment_many({"b": 1, "c": 1}, NOW)

    threads = [threading.Thread(target=count) for _ in range(3)]
    for thread in threads:
        thread.start()
    while any(thread.is_alive() for thread in threads):
        send_changes(counter, peer)
        assert peer.value("b", NOW) == peer.value("c", NOW)
    send_changes(counter, peer)
    assert list_values(peer) == {"a": 6000, "b": 6000, "c": 6000}
