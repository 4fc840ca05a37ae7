"""Measures the growth of a server's resident memory, beside Redis."""

import itertools
import json
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack, closing
from datetime import UTC, date, datetime, timedelta
from functools import partial
from http.client import HTTPConnection, HTTPSConnection

import requests
from loads import MAX_BATCH_SIZE, PLAIN_NAME, WINDOWED_NAME, Table, redis_server, write, wrk
from processes import HOST, ROOT, Server, run_cluster, synchronize
from redis import Redis

COUNTERS = 50_000
KEYS = 30_000
MEMBERS = 400_000
MEMBERS_PER_COUNTER = 5000
CONNECTIONS = 500
SUMMED_COUNTERS = 5000
WINDOWS = 100_000
AMOUNT = 300  # CPython shares the integers up to 256, which would hide their cost
TTL = timedelta(days=400)
# The days on which a counter is written, by their age. A row holds up to 32 consecutive windows.
PATTERNS = {"Every day": range(200), "One day in 40": range(0, 400, 40)}
INCREMENT = "POST", "/increment"
SUM = "GET", "/sum?prefix=views/&last=7"


def measure_windows() -> Table:
    """Return the bytes per window for each way of storing daily counts."""
    table: Table = {}
    for column, ages in PATTERNS.items():
        days, pages = days_ago(ages), WINDOWS // len(ages)
        sizes = {
            "counter-server, one writer": node_growth(days, pages, writers=1),
            "counter-server, three writers": node_growth(days, pages, writers=3),
            "Redis, a key per window": redis_growth(days, pages, use_hashes=False),
            "Redis, a hash per counter": redis_growth(days, pages, use_hashes=True),
        }
        for name, size in sizes.items():
            table.setdefault(name, {})[column] = round(size / WINDOWS)
    return table


def measure_others() -> Table:
    """Return the bytes for each of the other things that a node holds."""
    today = days_ago(range(1))
    with run_cluster(1) as [node]:
        idle = node.resident_bytes()
    sizes = {
        "Empty node": idle,
        "Counter, one writer": node_growth(today, COUNTERS, writers=1) / COUNTERS,
        "Counter, three writers": node_growth(today, COUNTERS, writers=3) / COUNTERS,
        "Idempotency key": bytes_per_key(),
        "Member of a unique counter": bytes_per_member(),
        "Connection": bytes_per_connection(*INCREMENT),
        "Connection, after a sum": bytes_per_connection(*SUM),
        "Connection with TLS": bytes_per_tls_connection(*INCREMENT),
        "The same, after a sum": bytes_per_tls_connection(*SUM),
    }
    return {name: {"Bytes": round(size)} for name, size in sizes.items()}


def days_ago(ages: range) -> list[date]:
    """Return the days in UTC that have these ages, oldest first."""
    today = datetime.now(UTC).date()
    return [today - timedelta(age) for age in reversed(ages)]


def node_growth(days: list[date], pages: int, writers: int) -> float:
    """Return the bytes by which a node grows when every node increments every window."""
    amounts = {WINDOWED_NAME % page: AMOUNT for page in range(pages)}
    with run_cluster(writers) as nodes:
        before = nodes[0].resident_bytes()
        for day in days:
            for node in nodes:
                write(node, amounts, at=day, acks=writers, timeout=60)
        synchronize(nodes)
        return nodes[0].resident_bytes() - before


def bytes_per_key() -> float:
    """Return a node's growth per key, when all requests are for the same few counters."""
    with run_cluster(1) as [node]:
        before = node.resident_bytes()
        while (keys := node.metrics()["counter_idempotency_keys"]) < KEYS:
            wrk(node, clients=1, kind="key", names=100)
        return (node.resident_bytes() - before) / keys


def bytes_per_member() -> float:
    """Return a node's growth per member, in unique counters that are small enough to be exact."""
    with run_cluster(1) as [node]:
        before = node.resident_bytes()
        for batch in itertools.batched(range(MEMBERS), MAX_BATCH_SIZE, strict=True):
            members = {f"users/{batch[0] // MEMBERS_PER_COUNTER}@1d:unique": list(map(str, batch))}
            requests.post(f"{node.url}/increments", json=members).raise_for_status()
        return (node.resident_bytes() - before) / MEMBERS


def bytes_per_connection(method: str, path: str) -> float:
    with run_cluster(1) as [node]:
        return growth_per_connection(node, partial(HTTPConnection, HOST, node.port), method, path)


def bytes_per_tls_connection(method: str, path: str) -> float:
    with tempfile.TemporaryDirectory() as folder:
        for arguments in ["authority"], ["node", "DNS:localhost"]:
            command = [ROOT / "deploy/certificates", *arguments]
            subprocess.run(command, cwd=folder, check=True, capture_output=True)
        options = [f"--tls-cert={folder}/node.crt", f"--tls-key={folder}/node.key"]
        options.append(f"--tls-ca={folder}/ca.crt")
        context = ssl.create_default_context(cafile=f"{folder}/ca.crt")
        with Server([sys.executable, "counter_server.py", *options]) as node:
            connect = partial(HTTPSConnection, "localhost", node.port, context=context)
            return growth_per_connection(node, connect, method, path)


def growth_per_connection(
    node: Server, connect: Callable[[], HTTPConnection], method: str, path: str
) -> float:
    """Return a node's growth per connection that stays open after a request."""
    with ExitStack() as stack:

        def open_connection(method: str, path: str, body: str | None = None) -> None:
            connection = stack.enter_context(closing(connect()))
            connection.request(method, path, body)
            connection.getresponse().read()

        for pages in itertools.batched(range(SUMMED_COUNTERS), MAX_BATCH_SIZE, strict=True):
            amounts = {WINDOWED_NAME % page: AMOUNT for page in pages}
            open_connection("POST", "/increments", json.dumps(amounts))
        open_connection(method, path)  # Whatever the node allocates only once should not count.
        before = node.resident_bytes()
        for _ in range(CONNECTIONS):
            open_connection(method, path)
        return (node.resident_bytes() - before) / CONNECTIONS


def redis_growth(days: list[date], pages: int, use_hashes: bool) -> float:
    """Return the bytes by which Redis grows when it holds the same counts, with a TTL."""
    with redis_server() as server, Redis(HOST, server.port) as redis:
        before = server.resident_bytes()
        for day in days:
            with redis.pipeline(transaction=False) as pipeline:
                for name in (PLAIN_NAME % page for page in range(pages)):
                    if use_hashes:
                        pipeline.hincrby(name, str(day), AMOUNT).expire(name, TTL)
                    else:
                        pipeline.set(f"{name}:{day}", AMOUNT, ex=TTL)
                pipeline.execute()
        return server.resident_bytes() - before
