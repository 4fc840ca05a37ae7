"""A writer id is handed from node to node, and two nodes never use it at once."""

from counter.config import Config
from counter.crdt.table import new_id
from counter.errors import Reason
from counter.store.store import Store
from tests.helpers import add, count, new_store, rejected, send


def new_node():
    """Return a node id, and an empty store for that node."""
    node_id = new_id()
    return node_id, Store(Config(), node_id, new_salt=lambda: "salt")


def leave(store, successor_id):
    """Stop accepting writes, and then hand the writer ids over to a successor."""
    store.close(successor_id=None)
    store.close(successor_id)


def test_a_successor_reuses_the_writer_id_of_a_node_that_left():
    leaving = new_store()
    successor_id, successor = new_node()
    writer = add(leaving, "a").id.writer
    leave(leaving, successor_id)
    with rejected(Reason.STOPPING):
        add(leaving, "a")

    send(leaving, successor)
    assert add(successor, "a").id.writer == writer
    assert count(successor, "a") == 2
    assert successor.usage().windows == 1  # Both increments are in the same subtotal.


def test_a_writer_id_is_not_used_before_all_of_its_writes_have_arrived():
    leaving = new_store()
    successor_id, successor = new_node()
    writer = add(leaving, "a").id.writer
    leave(leaving, successor_id)
    assert add(successor, "a").id.writer != writer


def test_a_node_with_a_writer_id_passes_an_unused_one_on_once():
    leaving = new_store()
    busy_id, busy = new_node()
    writer = add(leaving, "a").id.writer
    add(busy, "b")
    leave(leaving, busy_id)
    send(leaving, busy)

    first_id, first_joiner = new_node()
    busy.offer_unused_id(first_id)
    send(busy, first_joiner)
    assert add(first_joiner, "a").id.writer == writer

    second_id, second_joiner = new_node()
    busy.offer_unused_id(second_id)
    send(busy, second_joiner)
    assert add(second_joiner, "a").id.writer != writer


def test_a_node_keeps_its_only_unused_id_for_its_own_first_write():
    leaving = new_store()
    idle_id, idle = new_node()
    writer = add(leaving, "a").id.writer
    leave(leaving, idle_id)
    send(leaving, idle)
    idle.offer_unused_id(new_id())
    assert add(idle, "a").id.writer == writer
