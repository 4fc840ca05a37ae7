"""The client and its buffers wait for an overloaded node."""

import time
from types import SimpleNamespace

import pytest
from counter_client import MayHaveCounted, Unreachable
from counter_client.transport.node import Node
from scripted_node import COUNTED, CUT, OVERLOADED

from tests.helpers import occupy_slots, run_node

BATCH = {f"counter-{number}": 1 for number in range(100)}
QUEUE_S = 0.5


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    """A virtual clock for the client, on which each attempt takes as long as a shed one does."""
    clock = SimpleNamespace(now=0.0, attempt_timeouts=[])
    send = Node.send

    def sleep(seconds):
        clock.now += seconds

    def send_slowly(node, request, timeout, clock_offset):
        clock.attempt_timeouts.append(round(timeout, 3))
        sleep(QUEUE_S)
        return send(node, request, 60, clock_offset)

    virtual_time = SimpleNamespace(monotonic=lambda: clock.now, sleep=sleep, time=time.time)
    for module in "transport.failover", "buffer.sender":
        monkeypatch.setattr(f"counter_client.{module}.time", virtual_time)
    monkeypatch.setattr(Node, "send", send_slowly)
    return clock


def test_only_large_batches_carry_a_timeout(scripted_node, connect):
    node = scripted_node(COUNTED)
    counters = connect(node, timeout=2)
    counters.increment_many(BATCH)
    counters.increment_many({"x": 1})
    counters.add_member("x@1d:unique", "\N{SNOWMAN}" * 256)
    queries = [request.line.split()[1].partition("?")[2] for request in node.requests]
    assert queries == ["durable=false&timeout=1.0", "", ""]


@pytest.mark.parametrize("durable", [0, "", None, "false"])
def test_a_large_batch_takes_the_same_flags_as_a_small_one(connect, durable):
    with run_node() as node:  # It has no data file, so it would refuse durable=true.
        assert connect(node.url).increment_many(BATCH, durable=durable) == BATCH


def test_a_real_node_sheds_a_batch_that_then_counts_once(connect):
    with run_node() as node:
        counters = connect(node.url, timeout=1, deadline=1)
        with occupy_slots(node), pytest.raises(Unreachable) as caught:
            counters.increment_many(BATCH)
        assert (caught.value.type, caught.value.retry_after) == ("/problems/overloaded", 1)
        assert counters.increment_many(BATCH, key=caught.value.key) == BATCH


@pytest.mark.parametrize("fail_fast", [False, True])
def test_the_client_stays_at_an_overloaded_node(scripted_node, connect, clock, fail_fast):
    first, second = scripted_node(OVERLOADED, OVERLOADED, COUNTED), scripted_node(COUNTED)
    connect(first, second, fail_fast=fail_fast).increment_many(BATCH)
    assert (len(first.requests), second.requests) == (3, [])
    assert clock.now >= 3 * QUEUE_S + 2, "Retry-After is obeyed"


def test_overload_starts_no_cooldown(scripted_node, connect):
    first, second = scripted_node(OVERLOADED, COUNTED), scripted_node(COUNTED)
    counters = connect(first, second, deadline=1)
    with pytest.raises(Unreachable):
        counters.increment_many(BATCH)
    counters.increment("x", max=5)
    assert second.requests == []


def test_the_client_fails_over_if_an_overloaded_node_then_fails(scripted_node, connect):
    first, second = scripted_node(OVERLOADED, CUT), scripted_node(COUNTED)
    connect(first, second).increment_many(BATCH)
    assert second.keys == first.keys[:1]


@pytest.mark.parametrize("deadline, shortest", [(10, 2), (5, 1), (2, 0.75), (1.5, 0.75)])
def test_retries_use_the_deadline_but_are_long_enough_to_succeed(
    scripted_node, connect, clock, deadline, shortest
):
    nodes = scripted_node(OVERLOADED), scripted_node(COUNTED), scripted_node(COUNTED)
    with pytest.raises(Unreachable):
        connect(*nodes, timeout=2, deadline=deadline).increment_many(BATCH)
    assert min(clock.attempt_timeouts[1:]) >= shortest
    assert deadline - shortest < clock.now <= deadline


def test_a_lost_response_does_not_hide_the_overload(scripted_node, connect):
    with pytest.raises(MayHaveCounted) as caught:
        connect(scripted_node(CUT, OVERLOADED)).increment_many(BATCH)
    assert caught.value.type == "/problems/overloaded"


def test_a_buffer_keeps_its_batch_and_tries_until_the_end_of_a_flush(scripted_node, connect, clock):
    node = scripted_node(OVERLOADED)
    buffer = connect(node, timeout=2).buffer(interval=60)
    buffer._sender.get()._has_thread = True  # On this clock, the thread would never really sleep.
    for name in BATCH:
        buffer.add(name)
    assert not buffer.flush(5)
    assert clock.now > 4
    assert (buffer.pending, buffer.dropped) == (BATCH, 0)

    node._actions = [COUNTED]
    assert buffer.flush(5)
