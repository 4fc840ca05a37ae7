"""A writer id is handed from node to node, and two nodes never use it at once."""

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


def test_a_successor_reuses_the_writer_id_of_a_node_that_left():
    (_, leaving), (successor_id, successor) = new_node(), new_node()
    writer = add(leaving, "a").id.writer
    leave(leaving, successor_id)
    with rejected(Reason.STOPPING):
        add(leaving, "a")
    send(leaving, successor)
    assert add(successor, "a").id.writer == writer
    assert (count(successor, "a"), successor.usage().windows) == (2, 1)


def test_a_writer_id_is_not_used_before_all_of_its_writes_have_arrived():
    (_, leaving), (successor_id, successor) = new_node(), new_node()
    writer = add(leaving, "a").id.writer
    leave(leaving, successor_id)
    assert add(successor, "a").id.writer != writer


def test_a_node_with_a_writer_id_passes_an_unused_one_on_once():
    (_, leaving), (busy_id, busy) = new_node(), new_node()
    writer = add(leaving, "a").id.writer
    add(busy, "b")
    leave(leaving, busy_id)
    send(leaving, busy)
    writers = []
    for joiner_id, joiner in new_node(), new_node():
        busy.offer_unused_id(joiner_id)
        send(busy, joiner)
        writers.append(add(joiner, "a").id.writer)
    assert writers[0] == writer != writers[1]


def test_a_node_keeps_its_only_unused_id_for_its_own_first_write():
    (_, leaving), (idle_id, idle) = new_node(), new_node()
    writer = add(leaving, "a").id.writer
    leave(leaving, idle_id)
    send(leaving, idle)
    idle.offer_unused_id(new_id())
    assert add(idle, "a").id.writer == writer
