"""Compare the Python client with redis-py, using one thread and one server each.

    apt install redis-server
    pip install -e '.[benchmarks]' ./client
    python benchmarks/clients.py

The CPU column measures only the client process.
"""

import time
from collections.abc import Callable

from counter_client import Counters
from processes import HOST, Server, run_cluster
from redis import Redis
from tabulate import tabulate

DURATION_S = 2.0
BATCH = {f"name{number}": 1 for number in range(100)}


def measure(call: Callable[[], object], increments_per_call: int = 1) -> tuple[int, float]:
    """Return increments per second, and microseconds of CPU time per increment."""
    call()  # opens the connection
    deadline = time.perf_counter() + DURATION_S
    cpu_before = time.process_time()
    increments = 0
    while time.perf_counter() < deadline:
        call()
        increments += increments_per_call
    cpu_us = (time.process_time() - cpu_before) * 1e6
    return round(increments / DURATION_S), cpu_us / increments


def send_pipeline(redis: Redis) -> None:
    with redis.pipeline(transaction=False) as pipeline:
        for name in BATCH:
            pipeline.incr(name)
        pipeline.execute()


def main() -> None:
    with (
        run_cluster(1) as [node],
        Server(["redis-server", "--bind", HOST, "--save", ""]) as redis_server,
        Redis(HOST, redis_server.port) as redis,
        Counters(node.url) as counters,
        counters.buffer() as buffer,
    ):
        results = {
            "`increment()`": measure(counters.increment),
            '`increment(key="")`': measure(lambda: counters.increment(key="")),
            "redis-py `incr()`": measure(lambda: redis.incr("default")),
            "`increment_many()` of 100": measure(lambda: counters.increment_many(BATCH), 100),
            "redis-py pipeline of 100": measure(lambda: send_pipeline(redis), 100),
            "`buffer.add()`": measure(lambda: buffer.add("views")),
            "`buffer.add()`, windowed": measure(lambda: buffer.add("views@1d")),
        }
    rows = [(call, *result) for call, result in results.items()]
    headers = ["Call", "Increments/s", "CPU per increment (µs)"]
    print(tabulate(rows, headers, tablefmt="pipe", intfmt=",", floatfmt=".1f"))


if __name__ == "__main__":
    main()
