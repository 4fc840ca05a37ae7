"""Measure goodput past saturation: what still succeeds as ever more workers share one backlog.

    python benchmarks/goodput.py [--seconds 20]

Three nodes with data files share half of the cores. The workers get the other half, use the
client's defaults, and repeat a failed call after a second. Exits with status 1 if goodput collapses
or a peer is taken for dead. Needs Linux and at least two cores.
"""

import argparse
import logging
import os
import statistics
import sys
import tempfile
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from counter_client import CounterError, Counters, Event, Meter
from processes import run_cluster
from tabulate import tabulate

PROCESSES = 4  # With a single process, the workers' GIL would limit the load.
WARM_UP_S = 5.0
EVENTS_PER_CALL = 100
ENTRIES_PER_CALL = 1000
NOW = datetime.now(UTC)


def record_events(counters: Counters, call_id: str) -> int:
    events = [Event(f"{call_id}/{n}", f"customer-{n}", 1, time=NOW) for n in range(EVENTS_PER_CALL)]
    return len(Meter(counters, "tokens").record_many(events))


def send_batch(counters: Counters, call_id: str) -> int:
    amounts = {f"views/{n}@1mo": 1 for n in range(ENTRIES_PER_CALL)}
    return len(counters.increment_many(amounts, key=call_id))


@dataclass(frozen=True)
class Job:
    """A kind of backlog.

    Attributes:
        call: Makes one call that is safe to repeat, and returns how many items it has counted.
        min_share: The goodput to keep under any load, as a share of that with the fewest workers.
    """

    name: str
    call: Callable[[Counters, str], int]
    worker_counts: tuple[int, ...]
    min_share: float


JOBS = [
    Job("`record_many()` of 100", record_events, (8, 32, 128), min_share=0.7),
    Job("Batches of 1,000", send_batch, (8, 64, 256), min_share=0.5),
]


def work(job: Job, urls: list[str], begins_at: float, ends_at: float) -> int:
    """Repeat a job's call, and return how many items were confirmed between the two times."""
    confirmed = 0
    call_id = uuid.uuid4().hex
    with Counters(urls) as counters:
        while time.monotonic() < ends_at:
            try:
                items = job.call(counters, call_id)
            except CounterError:
                time.sleep(1)
                continue
            call_id = uuid.uuid4().hex
            if begins_at <= time.monotonic() < ends_at:
                confirmed += items
    return confirmed


def run_workers(count: int, job: Job, urls: list[str], begins_at: float, ends_at: float) -> int:
    """Run work() in `count` threads, and return their total."""
    logging.disable(logging.WARNING)
    with ThreadPoolExecutor(count) as pool:
        workers = [pool.submit(work, job, urls, begins_at, ends_at) for _ in range(count)]
    return sum(worker.result() for worker in workers)


def time_increments(url: str, ends_at: float) -> float:
    """Return the median latency in seconds of another caller's occasional increments."""
    latencies = []
    with Counters(url, timeout=60, deadline=60) as counters:
        while (began_at := time.monotonic()) < ends_at:
            counters.increment()
            latencies.append(time.monotonic() - began_at)
            time.sleep(0.1)
    return statistics.median(latencies)


def measure(job: Job, workers: int, seconds: float, cores: list[int]) -> tuple[float, float, int]:
    """Return the items per second, another caller's latency, and how often a peer was dead."""
    half = len(cores) // 2
    os.sched_setaffinity(0, cores[:half])  # The nodes inherit this.
    with tempfile.TemporaryDirectory() as folder, run_cluster(3, Path(folder)) as nodes:
        os.sched_setaffinity(0, cores[half:])
        urls = [node.url for node in nodes]
        begins_at = time.monotonic() + WARM_UP_S
        ends_at = begins_at + seconds
        arguments = (workers // PROCESSES, job, urls, begins_at, ends_at)
        with ProcessPoolExecutor(PROCESSES) as pool:
            totals = [pool.submit(run_workers, *arguments) for _ in range(PROCESSES)]
            time.sleep(WARM_UP_S)
            latency_s = time_increments(urls[0], ends_at)
        deaths = sum(log.read_text().count("peer dead") for log in Path(folder).glob("*.log"))
    return sum(total.result() for total in totals) / seconds, latency_s, deaths


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seconds", type=float, default=20, help="the length of each measurement")
    seconds = parser.parse_args().seconds
    cores = sorted(os.sched_getaffinity(0))

    rows = []
    has_failed = False
    for job in JOBS:
        baseline = 0.0
        for workers in job.worker_counts:
            goodput, latency_s, deaths = measure(job, workers, seconds, cores)
            baseline = baseline or goodput
            rows.append([job.name, workers, round(goodput), round(latency_s * 1000), deaths])
            has_failed |= goodput <= job.min_share * baseline or deaths > 0

    headers = ["Job", "Workers", "Confirmed/s", "Other increments, p50 (ms)", "Dead peers"]
    print(tabulate(rows, headers, tablefmt="pipe", intfmt=","))
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
