"""Compares `Meter` with a Redis script that does the same work, using one thread.

Both have three nodes that fsync their files. An event remembers its key for four days, adds to
three counters, and waits for the first node's disk and for a second node.
"""

import itertools
import tempfile
import time
import uuid
from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from counter_client import Counters, Event, Meter
from loads import BATCH_SIZE, ROUND_S, Result, Table, alternate, percentile, redis_server
from processes import HOST, run_cluster, wait_until
from redis import Redis

CUSTOMERS = 500
REDIS_OPTIONS = [
    "--appendonly",
    "yes",
    "--appendfsync",
    "always",
    "--repl-diskless-sync-delay",
    "0",
]
RECORD_SCRIPT = """
if redis.call('set', KEYS[1], 1, 'nx', 'ex', 345600) then
    for index = 2, 4 do redis.call('incrby', KEYS[index], 1) end
end
"""


def measure(rounds: int) -> Table:
    """Return the events per second, and the latency of a call, singly and in batches."""
    customers = itertools.cycle([f"customer-{number}" for number in range(CUSTOMERS)])
    # /tmp is often held in memory, where fsync costs nothing.
    new_folder = partial(tempfile.TemporaryDirectory, dir="/var/tmp")
    with (
        new_folder() as folder,
        new_folder() as second_folder,
        new_folder() as third_folder,
        run_cluster(3, Path(folder)) as nodes,
        Counters([node.url for node in nodes]) as counters,
        redis_server("--dir", folder, *REDIS_OPTIONS) as primary,
        redis_server(
            "--dir", second_folder, *REDIS_OPTIONS, "--replicaof", HOST, str(primary.port)
        ),
        redis_server("--dir", third_folder, *REDIS_OPTIONS, "--replicaof", HOST, str(primary.port)),
        Redis(HOST, primary.port) as redis,
    ):
        wait_until(lambda: redis.incr("ready") and redis.wait(2, 100) == 2, "Redis's replicas")
        script = redis.script_load(RECORD_SCRIPT)
        meter = Meter(counters, "tokens")

        def record() -> None:
            meter.record(uuid.uuid4(), next(customers), 1, time=datetime.now(UTC), cost=1)

        def record_many() -> None:
            now = datetime.now(UTC)
            batch = itertools.islice(customers, BATCH_SIZE)
            meter.record_many([Event(uuid.uuid4(), each, 1, time=now, cost=1) for each in batch])

        def record_in_redis(count: int) -> None:
            with redis.pipeline(transaction=False) as pipeline:
                for customer in itertools.islice(customers, count):
                    names = [f"{root}/{customer}" for root in ("tokens", "meters", "credit")]
                    pipeline.evalsha(script, 4, uuid.uuid4().hex, *names)
                pipeline.wait(1, 0).execute()

        contenders = {
            "`record()`": partial(repeat, record),
            "Redis script": partial(repeat, partial(record_in_redis, 1)),
            f"`record_many()` of {BATCH_SIZE}": partial(repeat, record_many, BATCH_SIZE),
            f"Redis pipeline of {BATCH_SIZE}": partial(
                repeat, partial(record_in_redis, BATCH_SIZE), BATCH_SIZE
            ),
        }
        results = alternate(contenders, rounds)
    return {call: {"1 thread": result} for call, result in results.items()}


def repeat(call: Callable[[], object], events_per_call: int = 1) -> Result:
    """Make a call as often as possible for one round."""
    latencies = []
    deadline = time.perf_counter() + ROUND_S
    while (started_at := time.perf_counter()) < deadline:
        call()
        latencies.append(time.perf_counter() - started_at)
    return Result(len(latencies) * events_per_call / ROUND_S, percentile(latencies, 99) * 1000)
