"""A listed node that is not part of the cluster must not make a complete read look empty."""

import time

import pytest
from counter_client import Meter, Refused
from scripted_node import response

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


def test_a_stray_node_is_named_although_its_gateway_throttles(shared_node, scripted_node, connect):
    stray = scripted_node(response(429), response(200, {"self": {"id": "stray"}, "peers": []}))
    with pytest.raises(Refused, match="check --peers"):
        connect(shared_node, stray).count("discovery/a", fresh=True)


@pytest.mark.parametrize("retry_after, fail_fast", [(3600, False), (0, True)])
def test_a_throttled_node_is_skipped_if_the_caller_cannot_wait(
    shared_node, scripted_node, connect, retry_after, fail_fast
):
    gateway = scripted_node(response(429, Retry_After=retry_after))
    assert connect(shared_node, gateway, fail_fast=fail_fast).count("discovery/a", fresh=True) == 0
    assert len(gateway.requests) == 1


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
