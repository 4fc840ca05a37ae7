"""Sending the batches of a bulk command."""

import pytest
from counter_client import MayHaveCounted, Row
from counter_client.cli.bulk.client import BulkClient
from scripted_node import COUNTED, CUT, GENEROUS_TIMEOUTS, OVERLOADED, response

ROWS = [Row("a", None, 1)]


def send(node, mode):
    with BulkClient(str(node), **GENEROUS_TIMEOUTS) as counters:
        return counters.send_batch(ROWS, mode)


def test_a_batch_waits_for_as_long_as_a_node_is_overloaded(scripted_node, one_attempt, capsys):
    assert send(scripted_node(*[OVERLOADED] * 3, COUNTED), "add").rejected == []
    assert capsys.readouterr().err.count("overloaded") == 3


def test_a_doubtful_batch_keeps_its_key_and_its_doubt(scripted_node, one_attempt):
    node = scripted_node(CUT, OVERLOADED, response(401))
    with pytest.raises(MayHaveCounted, match="an earlier attempt may have counted"):
        send(node, "set")
    assert node.keys == node.keys[:1] * 3


def test_a_batch_that_sets_counts_does_not_wait_for_the_peers(scripted_node):
    node = scripted_node(COUNTED)
    send(node, "set")
    assert node.requests[0].query["acks"] == "1"
