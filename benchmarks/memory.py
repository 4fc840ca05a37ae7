"""Measures the growth of a server's resident memory per window, beside Redis."""

import time
from datetime import date, datetime, timedelta, timezone

from loads import PLAIN_NAME, WINDOWED_NAME, Table, redis_server, write
from processes import HOST, run_cluster, synchronize
from redis import Redis

PAGES = 1000
DAYS = 100
AMOUNT = 300  # CPython shares the integers up to 256, which would hide their cost
TTL = timedelta(days=400)


def measure() -> Table:
    """Return the bytes per window for each way of storing daily counts."""
    sizes = {
        "counter-server, one writer": node_growth(writers=1),
        "counter-server, three writers": node_growth(writers=3),
        "Redis, a key per window": redis_growth(use_hashes=False),
        "Redis, a hash per counter": redis_growth(use_hashes=True),
    }
    return {name: {"Bytes per window": round(size / PAGES / DAYS)} for name, size in sizes.items()}


def recent_days(count: int) -> list[date]:
    """Return the last `count` days in UTC, ending with today."""
    today = datetime.now(timezone.utc).date()
    return [today - timedelta(age) for age in reversed(range(count))]


def node_growth(writers: int) -> float:
    """Return the bytes by which a node grows when every node increments every window."""
    amounts = {WINDOWED_NAME % page: AMOUNT for page in range(PAGES)}
    with run_cluster(writers) as nodes:
        before = nodes[0].metrics()["process_resident_memory_bytes"]
        for day in recent_days(DAYS):
            for node in nodes:
                write(node, amounts, at=day, acks=writers, timeout=60)
        synchronize(nodes)
        return nodes[0].metrics()["process_resident_memory_bytes"] - before


def redis_growth(use_hashes: bool) -> float:
    """Return the bytes by which Redis grows when it holds the same counts, with a TTL."""
    with redis_server() as server, Redis(HOST, server.port) as redis:

        def resident_bytes() -> int:
            time.sleep(0.3)  # Redis samples this figure every 100 ms
            return redis.info("memory")["used_memory_rss"]

        before = resident_bytes()
        for day in recent_days(DAYS):
            with redis.pipeline(transaction=False) as pipeline:
                for name in (PLAIN_NAME % page for page in range(PAGES)):
                    if use_hashes:
                        pipeline.hincrby(name, str(day), AMOUNT).expire(name, TTL)
                    else:
                        pipeline.set(f"{name}:{day}", AMOUNT, ex=TTL)
                pipeline.execute()
        return resident_bytes() - before
