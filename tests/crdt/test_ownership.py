"""A replica is handed from node to node, and never has two writers."""

from counter.config import Config
from counter.crdt.table import new_id
from counter.errors import Reason
from counter.store.store import Store
from tests.helpers import add, count, rejected, send


def new_node():
    node_id = new_id()
    return node_id, Store(Config(), node_id, new_salt=lambda: "salt")


def leave(store, successor_id):
    store.close(None)
    store.close(successor_id)


def test_a_successor_continues_the_replica_of_a_node_that_left():
    (_, leaving), (successor_id, successor) = new_node(), new_node()
    replica = add(leaving, "a").id.replica
    leave(leaving, successor_id)
    with rejected(Reason.STOPPING):
        add(leaving, "a")
    send(leaving, successor)
    assert add(successor, "a").id.replica == replica
    assert (count(successor, "a"), successor.usage().windows) == (2, 1)


def test_a_replica_is_not_used_before_all_of_it_has_arrived():
    (_, leaving), (successor_id, successor) = new_node(), new_node()
    replica = add(leaving, "a").id.replica
    leave(leaving, successor_id)
    assert add(successor, "a").id.replica != replica


def test_a_node_with_a_replica_passes_a_spare_on_once():
    (_, leaving), (busy_id, busy) = new_node(), new_node()
    replica = add(leaving, "a").id.replica
    add(busy, "b")
    leave(leaving, busy_id)
    send(leaving, busy)
    replicas = []
    for joiner_id, joiner in new_node(), new_node():
        busy.offer_spare(joiner_id)
        send(busy, joiner)
        replicas.append(add(joiner, "a").id.replica)
    assert replicas[0] == replica != replicas[1]


def test_a_node_keeps_its_only_spare_for_its_own_first_write():
    (_, leaving), (idle_id, idle) = new_node(), new_node()
    replica = add(leaving, "a").id.replica
    leave(leaving, idle_id)
    send(leaving, idle)
    idle.offer_spare(new_id())
    assert add(idle, "a").id.replica == replica
