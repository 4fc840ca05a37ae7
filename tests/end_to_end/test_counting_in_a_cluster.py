"""The core behavior of a cluster, seen from outside: real processes and only the public API.

These tests need nothing but requests. The simulation covers the same ground with many more faults.
For retries with backoff and for duplicate pushes, see
test_urllib3_retries_a_push_with_growing_delays_and_it_counts_once.
"""

import os
import signal
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.helpers import Client, wait_until

pytestmark = pytest.mark.quick


@pytest.fixture
def processes(start_process):
    """Three nodes, each of which was given only the address of the previous one."""
    processes = [start_process("--peer-timeout", 1.5)]
    for _ in range(2):
        seed = processes[-1].client.address
        processes.append(start_process("--peer-timeout", 1.5, "--peers", seed))
    wait_for_membership(processes)
    return processes


def wait_for_membership(processes):
    """Wait until each node lists exactly the others as its active peers."""
    nodes = [process.client for process in processes]
    addresses = {node.address for node in nodes}
    wait_until(
        lambda: all(node.list_active_peers() == addresses - {node.address} for node in nodes)
    )


def wait_for_count(processes, count):
    wait_until(lambda: all(process.client.count() == count for process in processes))


def test_an_increment_at_any_node_reaches_all_nodes(processes):
    for count, process in enumerate(processes, start=1):
        assert process.client.post("/increment").json()["count"] == count
        wait_for_count(processes, count)


def test_concurrent_increments_have_distinct_uuids_and_each_counts_once(processes):
    """Twelve threads, four for each node, send 25 increments each."""

    def increment_25_times(process):
        with Client(process.client.address) as client:
            responses = [client.post("/increment") for _ in range(25)]
        return [uuid.UUID(response.json()["id"]) for response in responses]

    distinct_ids = set()
    with ThreadPoolExecutor(max_workers=12) as pool:
        for ids in pool.map(increment_25_times, processes * 4):
            distinct_ids.update(ids)

    assert len(distinct_ids) == 300
    wait_for_count(processes, 300)


def test_a_silent_node_is_dropped_and_catches_up_when_it_returns(processes):
    *others, silent = processes
    silent.send_signal(signal.SIGSTOP)
    os.waitpid(silent.process.pid, os.WUNTRACED)  # Wait for SIGSTOP to take effect.
    wait_for_membership(others)
    for process in others:
        assert process.client.post("/increment").ok
    wait_for_count(others, 2)

    silent.send_signal(signal.SIGCONT)
    wait_for_membership(processes)
    wait_for_count(processes, 2)


def test_a_node_that_crashes_and_restarts_gets_all_counts_back(processes, start_process):
    *others, crashing = processes
    assert crashing.client.post("/increment").ok
    wait_for_count(processes, 1)

    crashing.kill()
    assert others[0].client.post("/increment").ok

    _, port = crashing.client.address.split(":")
    restarted = start_process("--port", port, "--peers", others[1].client.address)
    wait_for_count([*others, restarted], 2)
    assert restarted.client.post("/increment").ok
    wait_for_count([*others, restarted], 3)
