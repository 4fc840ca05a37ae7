"""Compares the Python client with redis-py, using one thread and one server each."""

import itertools
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "client"))

from counter_client import Counters
from loads import (
    BATCH_SIZE,
    NAMES,
    ROUND_S,
    WINDOWED_NAME,
    Result,
    Table,
    alternate,
    percentile,
    redis_server,
)
from processes import HOST, run_cluster
from redis import Redis


def measure(rounds: int) -> Table:
    """Return the throughput and latency of each way to increment."""
    names = itertools.cycle([WINDOWED_NAME % number for number in range(NAMES)])
    with (
        run_cluster(1) as [node],
        redis_server() as server,
        Redis(HOST, server.port) as redis,
        Counters(node.url) as counters,
    ):

        def send_batch() -> None:
            counters.increment_many(dict.fromkeys(itertools.islice(names, BATCH_SIZE), 1))

        def send_pipeline() -> None:
            with redis.pipeline(transaction=False) as pipeline:
                for name in itertools.islice(names, BATCH_SIZE):
                    pipeline.incr(name)
                pipeline.execute()

        def fill_buffer() -> Result:
            with counters.buffer() as buffer:  # so that no flush is left for the next contender
                return repeat(lambda: buffer.add(next(names)))

        contenders = {
            "`increment()`": partial(repeat, lambda: counters.increment(next(names))),
            "redis-py `incr()`": partial(repeat, lambda: redis.incr(next(names))),
            f"`increment_many()` of {BATCH_SIZE}": partial(repeat, send_batch, BATCH_SIZE),
            f"redis-py pipeline of {BATCH_SIZE}": partial(repeat, send_pipeline, BATCH_SIZE),
            "`buffer.add()`": fill_buffer,
        }
        results = alternate(contenders, rounds)
    return {call: {"1 thread": result} for call, result in results.items()}


def repeat(call: Callable[[], object], increments_per_call: int = 1) -> Result:
    """Make a call as often as possible for one round."""
    latencies = []
    deadline = time.perf_counter() + ROUND_S
    while (started_at := time.perf_counter()) < deadline:
        call()
        latencies.append(time.perf_counter() - started_at)
    return Result(len(latencies) * increments_per_call / ROUND_S, percentile(latencies, 99) * 1000)
