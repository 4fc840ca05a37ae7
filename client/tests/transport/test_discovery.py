"""A listed node that is not part of the cluster must not make a complete read look empty."""

import time

import pytest
from counter_client import Meter, Refused
from counter_client.transport.discovery import ClusterCheck
from scripted_node import COUNTED, response

from tests.helpers import UNREACHABLE

READS = {
    "invoice": lambda counters: Meter(counters, "tokens").usage(at=time.time()),
    "export": lambda counters: counters.export("discovery/"),
    "count": lambda counters: counters.count("discovery/a", fresh=True),
}


@pytest.mark.parametrize("read", READS)
def test_a_stray_node_is_named(shared_node, shared_cluster, connect, read):
    for servers in [shared_node, *shared_cluster], [*shared_cluster, shared_node]:
        with pytest.raises(Refused, match="check --peers") as caught:
            READS[read](connect(*servers))
        assert shared_node in str(caught.value)


def view_of(node_id, *peers):
    return response(200, {"self": {"id": node_id}, "peers": [{"id": peer} for peer in peers]})


@pytest.mark.parametrize(
    "call",
    [READS["count"], lambda counters: counters.increment("seats", max=1, strict=True)],
    ids=["read", "strict write"],
)
def test_a_retry_after_a_429_does_not_escape_the_check(scripted_node, connect, call):
    first = scripted_node(view_of("first"), response(429), view_of("first"))
    stray = scripted_node(response(429), view_of("stray"))
    counters = connect(first, stray)
    for _ in range(2):
        with pytest.raises(Refused, match="check --peers"):
            call(counters)


def test_a_retry_after_a_429_asks_no_node_twice(scripted_node, connect):
    """The probes could otherwise use up a tight rate limit before each retry."""
    first = scripted_node(view_of("first", "second"), response(429), response(429), COUNTED)
    second = scripted_node(response(429), view_of("second", "first"))
    assert connect(first, second).count("x", fresh=True) == 7
    assert (len(first.requests), len(second.requests)) == (4, 2)


def test_a_throttled_node_does_not_hold_up_a_read_at_another(shared_node, scripted_node, connect):
    gateway = scripted_node(response(429))
    assert connect(shared_node, gateway).count("discovery/a", fresh=True) == 0
    assert len(gateway.requests) == 1


def test_a_throttled_probe_is_not_repeated_for_each_strict_write(scripted_node, connect):
    gateway = scripted_node(response(429))
    counters = connect(scripted_node(view_of("first"), COUNTED), gateway, fail_fast=True)
    assert [counters.increment("seats", strict=True) for _ in range(3)] == [7] * 3
    assert len(gateway.requests) == 1


def test_a_finished_check_counts_although_a_later_one_is_running(
    shared_cluster, connect, monkeypatch
):
    """With a frozen node, the checks of several threads would otherwise overlap forever."""
    counters = connect(*shared_cluster)
    checks, guard = [], ClusterCheck.guard

    def interleave(check, request, deadline):
        checks.append(check)
        if len(checks) == 2:
            raise InterruptedError  # This check never finishes.
        with pytest.raises(InterruptedError):
            counters.increment("discovery/overlap", strict=True)
        return guard(check, request, deadline)

    monkeypatch.setattr(ClusterCheck, "guard", interleave)
    assert [counters.increment("discovery/overlap", strict=True) for _ in range(2)] == [1, 2]
    assert len(checks) == 2


def test_a_strict_write_is_refused_while_a_stray_node_could_admit_the_limit_again(
    shared_node, shared_cluster, connect
):
    counters = connect(shared_node, *shared_cluster)
    for _ in range(2):
        with pytest.raises(Refused, match="check --peers"):
            counters.increment("discovery/seats", max=1, strict=True)
    assert counters.count("discovery/seats") == 0


@pytest.mark.parametrize("read", READS)
def test_a_retired_node_or_a_second_url_is_no_stray(shared_node, connect, read):
    second_url = shared_node.replace("127.0.0.1", "localhost")
    counters = connect(UNREACHABLE, shared_node, second_url)
    assert READS[read](counters) == READS[read](connect(shared_node))
