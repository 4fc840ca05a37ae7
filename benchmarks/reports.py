"""Time reports beside SQLite, and measure what they cost increments. Takes about two minutes.

    apt install wrk
    pip install -e '.[benchmarks]'
    python benchmarks/reports.py

Keep the machine otherwise idle.
"""

import argparse
import csv
import io
import random
import secrets
import sqlite3
import statistics
import subprocess
import threading
import timeit
from collections.abc import Callable
from datetime import datetime, timedelta, timezone

import requests
from processes import ROOT, Server, run_cluster
from tabulate import tabulate
from tqdm import tqdm

BATCH_SIZE = 1000
CLIENTS = 8
HEADERS = ["report", "node, ms", "SQLite, ms", "increments/s", "of unloaded", "p99, ms"]

# Each report as a request and as SQL.
REPORTS = {
    "30-day top ten": (
        "/counts?prefix=views/&last=30&order=value&limit=10",
        "SELECT name, sum(count) AS total FROM views WHERE day > date('now', '-30 days')"
        " GROUP BY name ORDER BY total DESC LIMIT 10",
    ),
    "30-day sum": (
        "/sum?prefix=views/&last=30",
        "SELECT day, sum(count) FROM views WHERE day > date('now', '-30 days') GROUP BY day",
    ),
    "400-day sum": (
        "/sum?prefix=views/&last=400",
        "SELECT day, sum(count) FROM views GROUP BY day",
    ),
    "full CSV": ("/counts?prefix=views/&format=csv", "SELECT * FROM views ORDER BY name, day"),
}


def load(node: Server, database: sqlite3.Connection, counters: int, days: int) -> None:
    """Write the same random counts to a node and to an indexed table."""
    database.execute(
        "CREATE TABLE views (name, day, count, PRIMARY KEY (name, day)) WITHOUT ROWID"
    )
    names = [f"views/blog/post-{number}@1d:400" for number in range(counters)]
    today = datetime.now(timezone.utc).date()
    for age in tqdm(range(days - 1, -1, -1), desc="loading", disable=None):
        day = str(today - timedelta(age))
        for first in range(0, counters, BATCH_SIZE):
            batch = {name: random.randint(1, 1000) for name in names[first : first + BATCH_SIZE]}
            requests.post(f"{node.url}/increments?at={day}", json=batch).raise_for_status()
            rows = [(name, day, count) for name, count in batch.items()]
            database.executemany("INSERT INTO views VALUES (?, ?, ?)", rows)
    database.execute("CREATE INDEX by_day ON views (day, count)")
    database.execute("ANALYZE")


def median_ms(function: Callable[[], object]) -> float:
    """Return the median duration of three calls."""
    return 1000 * statistics.median(timeit.repeat(function, number=1, repeat=3))


def measure_increments(node: Server, seconds: int) -> tuple[float, float]:
    """Return single increments per second, and their p99 latency in milliseconds."""
    command = ["wrk", "-t1", f"-c{CLIENTS}", f"-d{seconds}", "-s", "benchmarks/requests.lua"]
    command += [f"{node.url}/", "--", "plain", secrets.token_hex(12)]
    output = subprocess.check_output(command, cwd=ROOT, text=True)
    count, duration_us, p99_us, errors = map(float, output.partition("RESULT")[2].split())
    if errors:
        raise RuntimeError(f"requests failed:\n{output}")
    return count / duration_us * 1e6, p99_us / 1000


def measure_report(
    node: Server, database: sqlite3.Connection, path: str, query: str, seconds: int
) -> list[float]:
    """Return the figures for one row of the table."""
    done = threading.Event()

    def request() -> None:
        with requests.get(node.url + path, stream=True) as response:
            response.raise_for_status()
            for _ in response.iter_content(chunk_size=None):
                if done.is_set():
                    return

    def repeat() -> None:
        while not done.is_set():
            request()

    node_ms = median_ms(request)
    sqlite_ms = median_ms(lambda: csv.writer(io.StringIO()).writerows(database.execute(query)))
    unloaded, _ = measure_increments(node, seconds)
    reader = threading.Thread(target=repeat)
    reader.start()
    try:
        per_second, p99_ms = measure_increments(node, seconds)
    finally:
        done.set()
        reader.join()
    return [node_ms, sqlite_ms, per_second, per_second / unloaded, p99_ms]


def main() -> None:
    """Print one row per report, after one for increments alone."""
    parser = argparse.ArgumentParser(description="Time reports beside SQLite.")
    parser.add_argument("--counters", type=int, default=5000)
    parser.add_argument("--days", type=int, default=400)
    parser.add_argument("--seconds", type=int, default=5, help="per measurement of increments")
    options = parser.parse_args()
    database = sqlite3.connect(":memory:")
    with run_cluster(1) as [node]:
        load(node, database, options.counters, options.days)
        per_second, p99_ms = measure_increments(node, options.seconds)
        rows: list[list[object]] = [["none", None, None, per_second, 1.0, p99_ms]]
        for name, (path, query) in REPORTS.items():
            rows.append([name, *measure_report(node, database, path, query, options.seconds)])
    print(tabulate(rows, HEADERS, "github", floatfmt=("", ",.0f", ",.0f", ",.0f", ".0%", ".1f")))


if __name__ == "__main__":
    main()
