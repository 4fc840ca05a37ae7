"""No read presents the value of a node that is still catching up as the cluster's."""

import socket

import pytest
from counter_client import Counters, Refused, Unreachable
from counter_client.testing import run_node
from scripted_node import GENEROUS_TIMEOUTS

from tests import helpers

LIMIT_KEY = "LIMITER/joining/10/1/year"


@pytest.fixture
def joining_node(monkeypatch):
    """The URL of a real node that stays empty, because its only seed never responds."""
    monkeypatch.setattr("counter.node.joining.HEARTBEAT_TRAVEL_S", 0.0)
    # A new node would hold a request for about as long as the command waits for a response.
    monkeypatch.setattr("counter.api.readiness.HOLD_S", 0.0)
    with socket.create_server(("127.0.0.1", 0)) as seed:
        with helpers.run_node(peers=(f"127.0.0.1:{seed.getsockname()[1]}",)) as node:
            yield node.url


@pytest.fixture(scope="module")
def ready_node():
    """The URL of a node on which the counters that the tests read are 5."""
    with run_node() as url:
        with Counters(url, **GENEROUS_TIMEOUTS) as counters:
            counters.increment_many({"credits": 5, "usage@12mo": 5})
        yield url


READS = {
    "count": lambda counters: counters.count("credits"),
    "windows": lambda counters: counters.windows("usage@12mo", last=1)[0][1],
    "top": lambda counters: counters.top("credits")[0][1],
    "sum": lambda counters: counters.sum("credits").total,
    "bounds": lambda counters: counters.increment("credits", 0, max=10),
    "watch": lambda counters: next(counters.watch("credits")),
}


@pytest.mark.parametrize("read", READS)
def test_read_moves_on_to_a_ready_node(joining_node, ready_node, connect, read):
    assert READS[read](connect(joining_node, ready_node)) == 5


def test_export_fails_because_the_joining_node_may_be_counting(joining_node, ready_node, connect):
    with pytest.raises(Refused, match="have not discovered each other"):
        connect(joining_node, ready_node).export()


def test_read_fails_if_no_node_is_ready(joining_node, connect, one_round):
    with pytest.raises(Unreachable, match="still joining"):
        connect(joining_node).count("credits")


def test_rate_limit_is_not_read_from_a_joining_node(joining_node, ready_node, connect):
    from counter_client.limits.storage import CounterStorage  # needs the optional `limits`

    storage = CounterStorage("counter://")
    storage.counters = connect(ready_node)
    storage.incr(LIMIT_KEY, expiry=0, amount=5)
    storage.counters = connect(joining_node, ready_node)
    assert storage.get(LIMIT_KEY) == 5


def test_command_prints_no_value_from_a_joining_node(joining_node, run, one_round):
    status, output, errors = run("get", "credits", "--servers", joining_node)
    assert (status, output) == (69, "")
    assert "still joining" in errors


def test_status_reports_a_joining_node(joining_node, run):
    status, output, _ = run("status", "--servers", joining_node)
    assert status == 3
    assert "is not ready" in output
