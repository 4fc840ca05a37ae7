"""Sending a batch of an import to an overloaded node."""

import pytest
from counter_client import Counters, MayHaveCounted, Row, Unreachable
from counter_client.cli.transfer import send_batch
from scripted_node import COUNTED, CUT, OVERLOADED, response


def test_import_waits_for_as_long_as_a_node_is_overloaded(load, monkeypatch, one_attempt):
    write_rows = Counters.write_rows
    is_shed = iter([True, False, True, True, False])

    def shed_or_write(counters, rows, **options):
        if rows[0].amount and next(is_shed):
            error = Unreachable("busy")
            error.type = "/problems/overloaded"
            raise error
        return write_rows(counters, rows, **options)

    monkeypatch.setattr(Counters, "write_rows", shed_or_write)
    status, output, errors = load("overloaded,1")
    assert (status, output) == (0, "rows imported: 1\n")
    assert errors.count("overloaded") == 3


def test_a_doubtful_batch_keeps_its_key_and_its_doubt(connect, scripted_node, one_attempt):
    node = scripted_node(CUT, OVERLOADED, response(401))
    with pytest.raises(MayHaveCounted, match="an earlier attempt may have counted"):
        send_batch(connect(node), [Row("a", None, 1)], replace=True)
    assert node.keys == node.keys[:1] * 3


def test_an_import_does_not_wait_for_the_peers_after_each_batch(connect, scripted_node):
    node = scripted_node(COUNTED)
    send_batch(connect(node), [Row("a", None, 1)], replace=True)
    assert node.requests[0].query["acks"] == "1"
