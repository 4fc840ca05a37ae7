"""Measures how the cost of real nodes grows with the size of the cluster and of the data."""

import random
import signal
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path

from loads import Table, wrk
from processes import HOST, Server, run_cluster, wait_until
from servers import connect, request_json

SIZES = [3, 6, 12, 24]
RATE = 100  # increments a second, in the whole cluster
SECONDS = 10
KEYS = 500_000


def cluster_sizes() -> Table:
    """Return a row for each size of cluster, under the same moderate load."""
    table: Table = {}
    for size in SIZES:
        with run_cluster(size) as nodes, ExitStack() as stack:
            connections = [stack.enter_context(closing(connect(node))) for node in nodes]
            cpu_before_s = sum(node.cpu_seconds() for node in nodes)
            began_at = time.monotonic()
            sent, lags_s = send_increments(connections)
            elapsed_s = time.monotonic() - began_at
            cpu_s = sum(node.cpu_seconds() for node in nodes) - cpu_before_s
        table[str(size)] = {
            "Increments/s": sent / elapsed_s,
            "CPU per node (% of a core)": 100 * cpu_s / size / elapsed_s,
            "Lag, p50 (ms)": 1000 * statistics.median(lags_s),
            "Longest lag (ms)": 1000 * max(lags_s),
        }
    return table


def send_increments(connections: list[HTTPConnection]) -> tuple[int, list[float]]:
    """Increment new counters at random nodes for SECONDS, at up to RATE.

    Return the number of increments, and how long some of them took to reach the first node.
    """
    reader = connections[0]
    lags_s = []
    watched = None  # the one counter whose arrival is being timed
    began_at = time.monotonic()
    sent = 0
    while time.monotonic() < began_at + SECONDS:
        time.sleep(max(0, began_at + sent / RATE - time.monotonic()))
        writer = random.choice(connections)
        name = f"views/{sent}@1d"
        request_json(writer, "POST", f"/increment/{name}")
        sent += 1
        if watched is None and writer is not reader:
            watched = name
            written_at = time.monotonic()
        elif watched and request_json(reader, "GET", f"/count/{watched}")["count"]:
            lags_s.append(time.monotonic() - written_at)
            watched = None
    return sent, lags_s


def start_up() -> Table:
    """Measure how long a node with many idempotency keys takes to become ready."""
    with tempfile.TemporaryDirectory() as folder, run_cluster(1, Path(folder)) as [node]:
        while node.metrics()["counter_idempotency_keys"] < KEYS:
            wrk(node, clients=8, kind="key", names=100)
        node.stop(signal.SIGTERM)

        began_at = time.monotonic()
        node.start()
        restart = describe_when_ready(node, began_at)

        options = ["--peers", f"{HOST}:{node.port}", "--data", f"{folder}/joiner.db"]
        began_at = time.monotonic()
        with Server([sys.executable, "counter_server.py", *options]) as joiner:
            return {
                "From its data file": restart,
                "From a peer": describe_when_ready(joiner, began_at),
            }


def describe_when_ready(node: Server, began_at: float) -> dict[str, float]:
    wait_until(lambda: node.get("/readyz").ok, "the node to be ready")
    return {
        "Ready after (s)": time.monotonic() - began_at,
        "Memory (MB)": node.resident_bytes() / 1e6,
    }
