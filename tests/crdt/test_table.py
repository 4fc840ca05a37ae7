"""The replicated map, apart from what its rows mean."""

import uuid

import pytest

from counter.crdt.row_keys import Owner
from counter.crdt.table import Row, Table, WriteId, new_id

pytestmark = pytest.mark.quick

# The writer ids of the tables a and b.
A = "aaaaaaaa-0000-8000"
B = "bbbbbbbb-0000-8000"


def new_table():
    return Table(on_change=lambda key, old, new: None, on_drop=lambda key: None)


def send(sender, receiver):
    receiver.merge(sender.delta(receiver.vector))


def values(table):
    return {key: row.value for key, row in table.rows.items()}


def test_a_delta_has_only_the_latest_rows_that_the_receiver_lacks():
    a, b = new_table(), new_table()
    a.write(A, "x", 1)
    send(a, b)
    a.write(A, "y", 2)
    a.write(A, "y", 3)
    assert a.delta(b.vector).rows == [Row(version=3, seq=3, writer=A, key="y", value=3)]


def test_a_late_delta_changes_nothing():
    a, b = new_table(), new_table()
    a.write(A, "x", 1)
    late = a.delta({})
    a.remove(A, "x")
    send(a, b)
    b.purge_tombstone(b.tombstones["x"])
    b.merge(late)
    assert values(b) == {}


def test_concurrent_values_have_one_winner():
    a, b = new_table(), new_table()
    a.write(A, "x", 1)
    b.write(B, "x", 2)
    send(a, b)
    send(b, a)
    assert values(a) == values(b) == {"x": 2}


def test_a_removal_keeps_a_value_that_it_has_not_seen():
    a, b = new_table(), new_table()
    a.write(A, "x", 1)
    send(a, b)
    a.write(A, "x", 2)
    for _ in range(5):
        b.issue_seq(B)  # so that the tombstone is the later write
    b.remove(B, "x")
    send(a, b)
    send(b, a)
    assert values(a) == values(b) == {"x": 2}


def test_a_node_that_missed_a_purged_tombstone_still_drops_the_row():
    a, b, c = new_table(), new_table(), new_table()
    removed = Owner(A)
    a.write(A, removed, 1)
    send(a, b)
    send(a, c)
    b.write(B, "own", 2)

    a.remove(A, removed)
    a.purge_tombstone(a.tombstones[removed])
    send(a, b)
    send(b, c)

    assert values(b) == values(c) == {"own": 2}


@pytest.mark.parametrize("seq", [1, 2**48, 2**62 - 1])
def test_a_write_id_is_a_version_8_uuid(seq):
    write_id = WriteId(new_id(), seq)
    assert uuid.UUID(str(write_id)).version == 8
    assert WriteId.parse(str(write_id).upper()) == write_id


@pytest.mark.parametrize(
    "text",
    [
        pytest.param("", id="empty"),
        pytest.param("7", id="a number"),
        pytest.param("7b1e3c52-9f0d-4c1a-8a55-0e6f2d9b4a10", id="a version 4 UUID"),
        pytest.param("aaaaaaaa-0000-8000-8000-000000000000", id="sequence number 0"),
    ],
)
def test_other_text_is_not_a_write_id(text):
    assert WriteId.parse(text) is None
