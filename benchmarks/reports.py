"""Measures how much a large report slows down the increments at the same node."""

import random
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import requests
from loads import WINDOWED_NAME, Result, Table, alternate, write, wrk
from memory import days_ago
from processes import Server, run_cluster

COUNTERS = 5000
DAYS = 400
CLIENTS = 8
OTHER_NAME = "clicks/blog/some-post-%d@1d"  # increments leave the reported rows unchanged
REPORTS = {
    "30-day top ten": "/counts?prefix=views/&last=30&order=value&limit=10",
    "400-day sum": "/sum?prefix=views/&last=400",
    "Full CSV": "/counts?prefix=views/&format=csv",
}


def measure(rounds: int) -> Table:
    """Return a row for each report, after one for increments alone."""
    with run_cluster(1) as [node]:
        fill(node)
        contenders = {"None": partial(send_increments, node)}
        for name, path in REPORTS.items():
            contenders[name] = partial(send_increments_during_report, node, path)
        results = alternate(contenders, rounds)
    return {
        name: {
            f"Increments, {CLIENTS} clients": result,
            "Throughput kept": f"{result.per_second / results['None'].per_second:.0%}",
        }
        for name, result in results.items()
    }


def fill(node: Server) -> None:
    """Write a random count to each day of each counter."""
    for day in days_ago(range(DAYS)):
        amounts = {WINDOWED_NAME % number: random.randint(1, 1000) for number in range(COUNTERS)}
        write(node, amounts, at=day)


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
