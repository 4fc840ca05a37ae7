"""Times reports beside SQLite, and measures what they cost increments."""

import csv
import io
import random
import sqlite3
import statistics
import threading
import timeit
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

import requests
from loads import WINDOWED_NAME, Result, Table, alternate, write, wrk
from memory import days_ago
from processes import Server, run_cluster

COUNTERS = 5000
DAYS = 400
CLIENTS = 8
OTHER_NAME = "clicks/blog/some-post-%d@1d"  # increments leave the reported rows unchanged

# Each report as a request and as SQL.
REPORTS = {
    "30-day top ten": (
        "/counts?prefix=views/&last=30&order=value&limit=10",
        "SELECT name, sum(count) AS total FROM views WHERE day > date('now', '-30 days')"
        " GROUP BY name ORDER BY total DESC LIMIT 10",
    ),
    "400-day sum": (
        "/sum?prefix=views/&last=400",
        "SELECT day, sum(count) FROM views GROUP BY day",
    ),
    "Full CSV": ("/counts?prefix=views/&format=csv", "SELECT * FROM views ORDER BY name, day"),
}


def measure(rounds: int) -> Table:
    """Return a row for each report, after one for increments alone."""
    with run_cluster(1) as [node], closing(sqlite3.connect(":memory:")) as database:
        fill(node, database)
        contenders = {"None": partial(send_increments, node)}
        table: Table = {"None": {"Node (ms)": "", "SQLite (ms)": ""}}
        for name, (path, query) in REPORTS.items():
            contenders[name] = partial(send_increments_during_report, node, path)
            table[name] = {
                "Node (ms)": median_ms(partial(download, node, path, threading.Event()), rounds),
                "SQLite (ms)": median_ms(partial(export, database, query), rounds),
            }
        results = alternate(contenders, rounds)
    for name, result in results.items():
        table[name][f"Increments, {CLIENTS} clients"] = result
        table[name]["Throughput kept"] = f"{result.per_second / results['None'].per_second:.0%}"
    return table


def fill(node: Server, database: sqlite3.Connection) -> None:
    """Write the same random counts to a node and to an indexed table."""
    database.execute("CREATE TABLE views (name, day, count, PRIMARY KEY (name, day)) WITHOUT ROWID")
    for day in days_ago(range(DAYS)):
        amounts = {WINDOWED_NAME % number: random.randint(1, 1000) for number in range(COUNTERS)}
        write(node, amounts, at=day)
        rows = [(name, str(day), count) for name, count in amounts.items()]
        database.executemany("INSERT INTO views VALUES (?, ?, ?)", rows)
    database.execute("CREATE INDEX by_day ON views (day, count)")
    database.execute("ANALYZE")


def median_ms(function: Callable[[], object], rounds: int) -> int:
    """Return the median duration of `rounds` calls."""
    return round(1000 * statistics.median(timeit.repeat(function, number=1, repeat=rounds)))


def export(database: sqlite3.Connection, query: str) -> None:
    """Run a query and format its rows, as a node must."""
    csv.writer(io.StringIO()).writerows(database.execute(query))


def download(node: Server, path: str, cancelled: threading.Event) -> None:
    """Read a report to its end, or until `cancelled` is set."""
    with requests.get(node.url + path, stream=True) as response:
        response.raise_for_status()
        for _ in response.iter_content(chunk_size=None):
            if cancelled.is_set():
                return


def send_increments(node: Server) -> Result:
    """Send single increments for one round."""
    return wrk(node, CLIENTS, pattern=OTHER_NAME)


def send_increments_during_report(node: Server, path: str) -> Result:
    """Send single increments for one round, while another client repeats a report."""
    done = threading.Event()

    def repeat() -> None:
        while not done.is_set():
            download(node, path, done)

    with ThreadPoolExecutor() as pool:
        reader = pool.submit(repeat)
        try:
            return send_increments(node)
        finally:
            done.set()
            reader.result()
