"""Sending the batches of a bulk command."""

import pytest
from counter_client import MayHaveCounted, Row
from counter_client.cli.bulk.barriers import repeat_barrier
from counter_client.cli.bulk.client import BulkClient
from counter_client.transport.node import Node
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


@pytest.fixture
def attempts(monkeypatch):
    """The URL and the timeout of each attempt so far."""
    attempts = []
    send = Node.send

    def record(node, request, timeout, *arguments):
        attempts.append((node.url, round(timeout)))
        return send(node, request, timeout, *arguments)

    monkeypatch.setattr(Node, "send", record)
    return attempts


@pytest.mark.parametrize("deadline, batch_timeout", [(10, 2), (60, 12)])
def test_a_longer_timeout_lengthens_only_batches(scripted_node, attempts, deadline, batch_timeout):
    with BulkClient(str(scripted_node(COUNTED)), deadline=deadline) as counters:
        counters.check_batch(ROWS)
        counters.send_batch(ROWS)
        counters.delete("a")
        repeat_barrier(counters, "a", acks=2)
    assert [timeout for _url, timeout in attempts] == [batch_timeout, batch_timeout, 2, 2]


def test_a_long_attempt_is_not_spent_on_a_node_that_has_failed(
    scripted_node, attempts, monkeypatch
):
    monkeypatch.setattr("counter_client.transport.node.COOLDOWN_S", 0)
    failing, healthy = str(scripted_node(CUT)), str(scripted_node(COUNTED))
    with BulkClient([failing, healthy], deadline=60) as counters:
        counters.delete("a")
        counters.send_batch(ROWS)
    assert attempts == [(failing, 2), (healthy, 2), (healthy, 12)]
