"""A retry within a session counts once."""

import pytest

from counter.crdt.containers import Interval
from counter.crdt.errors import Reason
from counter.store import CounterStore
from tests.helpers import HOUR, NOW, rejected, send_changes
from tests.store.pairs import create_pair, session_key, sync


def test_session_needs_one_record_on_every_node():
    peer, home = create_pair(max_idempotency_keys=1)
    for number in range(1, 11):
        increment_id = home.increment("a", 1, NOW, session_key(number)).id
        send_changes(home, peer)
    for node in (home, peer):
        assert node.increment("a", 1, NOW, session_key(10)).id == increment_id
        with rejected(Reason.SESSION_STALE):
            node.increment("a", 1, NOW, session_key(9))
        with rejected(Reason.KEY_REUSED):
            node.increment("a", 2, NOW, session_key(10))
        assert node.value("a", NOW) == 10
        assert node.sizes()["idempotency_keys"] == 1


@pytest.mark.parametrize("requests", [1, 3])
def test_home_cancels_what_a_session_also_counted_elsewhere(requests):
    peer, home = create_pair()
    peer.increment("a", 1, NOW, session_key(1))
    for number in range(1, requests + 1):
        increment_id = home.increment("a", 1, NOW, session_key(number)).id
    sync(home, peer)
    for node in (home, peer):
        replay = node.increment("a", 1, NOW, session_key(requests))
        assert (replay.id, replay.values) == (increment_id, {"a": requests})

    home.increment("a", 1, NOW, session_key(requests + 1))
    joiner = CounterStore()
    send_changes(home, joiner)
    assert joiner.sizes()["cancellations"] == 1


def test_session_expires_after_its_latest_request():
    _, home = create_pair()
    for number in (1, 2):
        home.increment("a", 1, NOW + number * HOUR, session_key(number))
    for hours, remaining in ((3.5, 1), (4.5, 0)):
        home.expiry.run(Interval(until=NOW + hours * HOUR), home.vector())
        assert home.sizes()["idempotency_keys"] == remaining
