"""Every increment counts exactly once while nodes are killed, paused and partitioned."""

import contextlib
import os
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from counter_client import CounterError, Counters
from faulty_cluster import FaultyCluster

INCREMENTS_PER_THREAD = 2500
PAUSE_S = 0.005  # pausing after each increment makes every workload last through several faults
RUNS = int(os.environ.get("FAULT_RUNS", 1))


def retry(call, *arguments, key=None):
    """Retry with the error's key until the call succeeds, as the README recommends."""
    for _ in range(20):
        try:
            return call(*arguments, key=key, acks=2)
        except CounterError as error:
            key, last_error = error.key, error
    raise last_error


def count_singly(counters, name):
    for _ in range(INCREMENTS_PER_THREAD):
        retry(counters.increment, name)
        time.sleep(PAUSE_S)


def count_with_redelivery(counters, name):
    for number in range(INCREMENTS_PER_THREAD // 5):
        for _ in range(2):
            retry(counters.increment, name, 5, key=f"{name}-{number}")
        time.sleep(5 * PAUSE_S)


def count_in_batches(counters, name):
    for _ in range(INCREMENTS_PER_THREAD // 50):
        retry(counters.increment_many, {f"{name}/{number}": 1 for number in range(50)})
        time.sleep(50 * PAUSE_S)


def count_buffered(counters, name):
    with counters.buffer(acks=2) as buffer:
        for number in range(INCREMENTS_PER_THREAD):
            buffer.add(f"{name}/{number % 20}")
            time.sleep(PAUSE_S)
        assert buffer.flush(60)


@pytest.mark.heavy
@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", range(RUNS))
def test_20_000_increments_count_exactly(seed):
    workloads = [count_singly, count_with_redelivery, count_in_batches, count_buffered] * 2
    names = [f"{work.__name__}-{number}" for number, work in enumerate(workloads)]
    with (
        contextlib.closing(FaultyCluster(seed)) as cluster,
        Counters(cluster.urls, discover=False) as counters,
        ThreadPoolExecutor(len(workloads)) as pool,
    ):
        cluster.wait_until_in_sync()
        tasks = [
            pool.submit(work, counters, name) for work, name in zip(workloads, names, strict=True)
        ]
        faults = Counter()
        while not all(task.done() for task in tasks):
            faults[cluster.inject_fault()] += 1
        print(f"faults: {dict(faults)}")
        for task in tasks:
            task.result()
        cluster.wait_until_in_sync()
        totals = {name: cluster.totals(name) for name in names}
    assert totals == {name: [INCREMENTS_PER_THREAD] * 3 for name in names}
