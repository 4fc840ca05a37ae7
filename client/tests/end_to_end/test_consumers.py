"""Two consumers of a queue record the same events while nodes fail, and the invoice is exact."""

import contextlib
import random
import signal
import socket
import time
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import pytest
from counter_client import Counters, Event, MayHaveCounted, Meter, NotSafeYet, Unreachable

from tests.helpers import DEADLINE_S, Process, wait_until, write_private

NOW = datetime.now(UTC)
TOKEN = "t" * 32
EVENTS_PER_FAULT = 150


@pytest.fixture(params=["without tokens", "with tokens"])
def start(request, tmp_path):
    """A function that starts or restarts a node of three, given its index, and returns it."""
    options = ["--cluster", uuid.uuid4().hex]
    if request.param == "with tokens":
        options += ["--token-file", write_private(tmp_path / "tokens", f"write {TOKEN}")]
        options += ["--secret-file", write_private(tmp_path / "secret", "s" * 64)]
    with contextlib.ExitStack() as stack:
        probes = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(3)]
        ports = [probe.getsockname()[1] for probe in probes]
    options += ["--peers", ",".join(f"127.0.0.1:{port}" for port in ports)]

    with contextlib.ExitStack() as stack:

        def start(index):
            node = Process("--port", ports[index], "--data", tmp_path / f"{index}.db", *options)
            stack.callback(node.kill)
            return node

        yield start


def consume(meter, events, seed):
    """Record events in a random order and grouping, and redeliver whatever fails."""
    rng = random.Random(seed)
    queue = rng.sample(events, len(events))
    ends_at = time.monotonic() + DEADLINE_S
    while queue:
        assert time.monotonic() < ends_at
        size = rng.choice([1, 1, 7, 30])
        delivery, queue = queue[:size], queue[size:]
        try:
            if size == 1:
                meter.record(**vars(delivery[0]))
            else:
                meter.record_many(delivery)
        except MayHaveCounted, NotSafeYet, Unreachable:
            queue += delivery


def test_redelivered_events_count_once_while_nodes_fail(start):
    nodes = [start(index) for index in range(3)]
    urls = [node.client.url for node in nodes]
    counters = [Counters(order, token=TOKEN, timeout=1) for order in (urls, urls[::-1])]
    meters = [Meter(each, "tokens") for each in counters]
    expected = Counter()

    def record_during(fault, node):
        """Send a signal to a node once both consumers are under way, and let them finish."""
        wait_until(lambda: all(each.client.get("/readyz").ok for each in nodes))
        events = [
            Event(uuid.uuid4(), f"customer-{number % 5}", number + 1, time=NOW)
            for number in range(EVENTS_PER_FAULT)
        ]
        for event in events:
            expected[event.customer,] += event.amount

        before = counters[0].sum("tokens/").total
        with ThreadPoolExecutor() as pool:
            consumers = [pool.submit(consume, meters[seed], events, seed) for seed in (0, 1)]
            wait_until(lambda: counters[0].sum("tokens/").total != before)
            node.send_signal(fault)
        for consumer in consumers:
            consumer.result()

    record_during(signal.SIGKILL, nodes[0])
    nodes[0].wait()
    nodes[0] = start(0)

    record_during(signal.SIGSTOP, nodes[2])
    nodes[2].send_signal(signal.SIGCONT)

    record_during(signal.SIGTERM, nodes[0])
    assert nodes[0].wait() == 0
    nodes[0] = start(0)

    with Counters(urls, token=TOKEN, timeout=20, deadline=DEADLINE_S) as reader:
        wait_until(lambda: all(view["problems"] == [] for view in reader.peers().values()))
        assert Meter(reader, "tokens").usage(at=NOW) == expected
    for each in counters:
        each.close()
