"""A replica is handed from node to node, and never has two writers."""

import pytest

from counter.crdt.errors import Reason
from counter.crdt.identifiers import MAX_SEQUENCE
from counter.store import CounterStore
from tests.helpers import NOW, rejected, send_changes
from tests.store.pairs import FIRST_REPLICA, SECOND_REPLICA, create_pair, make_empty_delta


@pytest.fixture
def successor():
    """A store that has adopted the replica of a stopped peer."""
    store, peer = create_pair()
    store.increment("a", 1, NOW)
    send_changes(store, peer)
    store.stop()
    with rejected(Reason.STOPPING):
        store.increment("a", 1, NOW)
    peer.ownership.adopt(store.ownership.release())
    return peer


def test_node_keeps_an_adopted_replica_for_its_first_write(successor):
    assert successor.ownership.release() == {}
    assert successor.increment("a", 1, NOW).id == (FIRST_REPLICA, 2)


def test_node_with_a_replica_passes_an_adopted_one_on_once(successor):
    busy, joiner = CounterStore(), CounterStore()
    busy.increment("b", 1, NOW)
    successor.stop()
    for giver, taker in ((successor, busy), (busy, joiner)):
        send_changes(giver, taker)
        taker.ownership.adopt(giver.ownership.release())
        assert giver.ownership.release() == {}
    assert joiner.increment("a", 1, NOW).id == (FIRST_REPLICA, 2)


@pytest.mark.parametrize("through", [0, MAX_SEQUENCE])
def test_replica_that_cannot_be_continued_is_not_adopted(through):
    store, _ = create_pair()
    store.merge(make_empty_delta(SECOND_REPLICA, through))
    store.ownership.adopt({SECOND_REPLICA: through})
    assert store.increment("a", 1, NOW).id == (FIRST_REPLICA, 1)
    assert store.ownership.release() == {}


def test_a_spare_replica_is_not_used_before_all_of_it_has_arrived():
    leaving, heir = create_pair()
    leaving.increment("a", 1, NOW)
    leaving.stop()
    heir.ownership.adopt(leaving.ownership.release())
    assert heir.increment("a", 1, NOW).id == (SECOND_REPLICA, 1)
