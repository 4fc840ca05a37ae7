"""Dumps the counts in the Redis at REDIS_URL to a CSV file, for `counter import`.

Copy this file, adapt PATTERN and parse_key() to your keys, and see docs/guides/move-from-redis.md.
It also writes past.csv, with the days before today, and skipped.txt, with the keys it left out.
"""

import argparse
import csv
import os
import re
import sys
from collections.abc import Iterator
from datetime import date
from pathlib import Path

from counter_client import CounterError, Counters, escape_name
from redis import Redis, RedisCluster, RedisError, ResponseError
from redis.exceptions import RedisClusterException

PATTERN = "downloads:*"
TIMEOUT_S = 30

Row = tuple[str, str, int]  # A counter's name, a day or "", and the count.


def parse_key(key: str) -> tuple[str, str]:
    """Return the counter's name and the day for a key. Raise ValueError for an unexpected key."""
    # A key with a further colon may count part of a package, as in downloads:flask:3.1:total, and
    # loading it would count those downloads twice. If your packages have colons, use .+ for [^:]+.
    if match := re.fullmatch(r"downloads:([^:]+):(\d{4}-\d\d-\d\d)", key):
        return escape_name(f"downloads/{match[1]}") + "@1d", str(date.fromisoformat(match[2]))
    if match := re.fullmatch(r"downloads:([^:]+):total", key):
        return escape_name(f"lifetime/{match[1]}"), ""
    raise ValueError("the key has an unexpected shape")


def parse_count(value: bytes | ResponseError | None) -> int:
    """Return the count in a reply to GET. Raise ValueError if it has none."""
    if value is None:
        raise ValueError("the key has just expired or been deleted")
    if not isinstance(value, bytes) or not re.fullmatch(rb"-?\d+", value):
        raise ValueError("the value is not an integer")
    return int(value)


def find_primaries(url: str) -> list[Redis]:
    """Return a client for each primary, since SCAN covers only the server that receives it."""
    primaries = [Redis.from_url(url, socket_timeout=TIMEOUT_S)]
    if primaries[0].info().get("cluster_enabled"):
        cluster = RedisCluster.from_url(url, socket_timeout=TIMEOUT_S)
        primaries = [cluster.get_redis_connection(node) for node in cluster.get_primaries()]
    if any(primary.info().get("role") != "master" for primary in primaries):
        sys.exit("REDIS_URL must lead to a primary, since a replica can be behind.")
    return primaries


def read_pages(primary: Redis) -> Iterator[dict[bytes, bytes | ResponseError | None]]:
    """Yield the matching keys with their replies to GET, about 1,000 at a time."""
    cursor = None
    while cursor != 0:
        cursor, keys = primary.scan(cursor or 0, match=PATTERN, count=1000)
        pipeline = primary.pipeline(transaction=False)
        for key in keys:
            pipeline.get(key)
        values = pipeline.execute(raise_on_error=False)
        for value in values:
            # WRONGTYPE is the reply for a set or a hash. Any other error could hide a count.
            if isinstance(value, ResponseError) and not str(value).startswith("WRONGTYPE"):
                raise value
        yield dict(zip(keys, values, strict=True))


def read_rows(url: str) -> tuple[list[Row], list[str]]:
    """Return the counts, and a line for each key that is left out."""
    values = {}  # SCAN can return a key twice, so collect the keys before making rows.
    for primary in find_primaries(url):
        for page in read_pages(primary):
            values.update(page)
            print(f"Read {len(values):,} keys", end="\r", file=sys.stderr)

    rows, skipped = [], []
    for key, value in sorted(values.items()):
        try:
            rows.append((*parse_key(key.decode()), parse_count(value)))
        except ValueError as error:
            skipped.append(f"{key!r}: {error}\n")
    return rows, skipped


def write_csv(path: str, mode: str, rows: list[Row]) -> None:
    with open(path, mode, encoding="utf-8", newline="") as file:
        csv.writer(file, quoting=csv.QUOTE_NONNUMERIC).writerows(rows)


def dump(url: str, path: str) -> None:
    today = str(Counters().today())
    rows, skipped = read_rows(url)
    Path("skipped.txt").write_text("".join(skipped), encoding="utf-8")
    print(f"Found {len(rows):,} counts. Keys in skipped.txt: {len(skipped):,}", file=sys.stderr)
    if not rows:
        sys.exit("Check REDIS_URL, PATTERN and parse_key().")
    # Never overwrite a dump: it is the only record of what has been imported.
    write_csv(path, "x", rows)
    write_csv("past.csv", "w", [(name, day, n) for name, day, n in rows if day and day < today])


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("file", nargs="?", default="redis.csv", help="must not exist yet")
    path = parser.parse_args().file
    try:
        dump(os.environ.get("REDIS_URL") or sys.exit("Set REDIS_URL."), path)
    except (RedisError, RedisClusterException, CounterError, OSError, ValueError) as error:
        sys.exit(f"The dump has failed: {type(error).__name__}: {error}")
