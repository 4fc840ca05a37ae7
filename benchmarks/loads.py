"""Load generators, and the rules by which contenders are compared."""

import csv
import secrets
import selectors
import socket
import statistics
import subprocess
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial

import requests
from processes import HOST, ROOT, Server

WINDOWED_NAME = "views/blog/some-post-%d@1d"
PLAIN_NAME = "views/blog/some-post-%d"
REDIS_KEY = "views/blog/some-post-__rand_int__:2026-11-03"
NAMES = 10_000
BATCH_SIZE = 100  # as in requests.lua
MAX_BATCH_SIZE = 1000
ROUND_S = 3  # A node takes up to half a second to notice the load and pin itself.
MIN_SHARE_OF_BEST = 0.85  # a median below this share of the best round means a disturbed run


@dataclass(frozen=True, order=True)
class Result:
    """The throughput in increments per second, and the p99 latency of a request."""

    per_second: float
    p99_ms: float


# Maps a row's label to its cells, by column.
Table = dict[str, dict[str, Result | float | str]]
# Runs one round with the given number of clients.
Load = Callable[[int], Result]


def alternate(contenders: Mapping[str, Callable[[], Result]], rounds: int) -> dict[str, Result]:
    """Run the contenders in turn, and return the median round of each.

    A contender whose median is far below its best round repeats its slowest, up to `rounds` times.
    """
    results: dict[str, list[Result]] = {key: [] for key in contenders}
    for _ in range(rounds):
        for key, run in contenders.items():
            results[key].append(run())
    for _ in range(rounds):
        for key, run in contenders.items():
            median, best = statistics.median_low(results[key]), max(results[key])
            if median.per_second < MIN_SHARE_OF_BEST * best.per_second:
                results[key].remove(min(results[key]))
                results[key].append(run())
    return {key: statistics.median_low(results[key]) for key in contenders}


def compare(loads: Mapping[str, Load], clients: list[int], rounds: int) -> Table:
    """Return a row for each load, with a column for each number of clients."""
    table: Table = {name: {} for name in loads}
    for count in clients:
        column = "1 client" if count == 1 else f"{count} clients"
        contenders = {name: partial(load, count) for name, load in loads.items()}
        for name, result in alternate(contenders, rounds).items():
            table[name][column] = result
    return table


def percentile(values: list[float], rank: int) -> float:
    """Return the `rank`th percentile of `values`, for a rank from 1 to 99."""
    return statistics.quantiles(values, n=100, method="inclusive")[rank - 1]


def write(node: Server, amounts: Mapping[str, int | str], **query: object) -> None:
    """Increment any number of counters, in as few requests as possible."""
    items = list(amounts.items())
    for first in range(0, len(items), MAX_BATCH_SIZE):
        batch = dict(items[first : first + MAX_BATCH_SIZE])
        requests.post(f"{node.url}/increments", params=query, json=batch).raise_for_status()


def wrk(
    server: Server, clients: int, *, kind: str = "single", names: int = NAMES, query: str = ""
) -> Result:
    """Send one of the kinds of request in requests.lua, cycling through `names` counters."""
    command = ["wrk", "-t1", f"-c{clients}", f"-d{ROUND_S}", "--timeout=30"]
    command += ["-s", "benchmarks/requests.lua", server.url]
    command += ["--", kind, WINDOWED_NAME, str(names), query, secrets.token_hex(12)]
    output = subprocess.check_output(command, cwd=ROOT, text=True)
    count, duration_us, p99_us, errors = map(float, output.split("RESULT")[1].split())
    if errors:
        raise RuntimeError(f"some requests failed:\n{output}")
    increments = count * (BATCH_SIZE if kind == "batch" else 1)
    return Result(increments / duration_us * 1e6, p99_us / 1000)


def round_robin(nodes: list[Server], clients: int, *, query: str) -> Result:
    """Have each client send its increments to one node after another, which wrk cannot do."""
    latencies = []
    with ExitStack() as stack, selectors.DefaultSelector() as selector:
        sent_at = {}

        def send_request(connections: deque[socket.socket]) -> None:
            connections.rotate()
            path = f"/increment/{WINDOWED_NAME % (len(latencies) % NAMES)}{query}"
            sent_at[connections[0]] = time.perf_counter()
            connections[0].sendall(f"POST {path} HTTP/1.1\r\nHost: {HOST}\r\n\r\n".encode())

        for client in range(clients):
            connections: deque[socket.socket] = deque()
            for node in nodes:
                connections.append(stack.enter_context(socket.create_connection((HOST, node.port))))
                selector.register(connections[-1], selectors.EVENT_READ, data=connections)
            connections.rotate(client)
            send_request(connections)
        deadline = time.perf_counter() + ROUND_S
        while time.perf_counter() < deadline:
            for connections in (key.data for key, _ in selector.select(ROUND_S)):
                response = connections[0].recv(4096)  # A node sends a short response in one piece.
                if not response.startswith(b"HTTP/1.1 200"):
                    raise RuntimeError(f"a request failed: {response!r}")
                latencies.append(time.perf_counter() - sent_at[connections[0]])
                send_request(connections)
    return Result(len(latencies) / ROUND_S, percentile(latencies, 99) * 1000)


def redis_server(*options: str, launcher: Sequence[str] = ()) -> Server:
    """Return a Redis server without snapshots, optionally started by a command such as taskset."""
    return Server([*launcher, "redis-server", "--bind", HOST, "--save", "", *options])


def redis_incr(server: Server, clients: int, *, pipeline: int = 1, names: int = NAMES) -> Result:
    """Send INCR commands for random keys."""

    def send(total: int) -> Result:
        options = f"-p {server.port} -c {clients} -n {total} -P {pipeline} -r {names} --csv"
        command = ["redis-benchmark", *options.split(), "INCR", REDIS_KEY]
        [row] = csv.DictReader(subprocess.check_output(command, text=True).splitlines())
        return Result(float(row["rps"]), float(row["p99_latency_ms"]))

    # redis-benchmark has no duration option, so estimate the request count from a short run.
    estimate = send(100 * clients * pipeline)
    return send(int(min(estimate.per_second, 100_000 * pipeline) * ROUND_S))


def redis_wait(server: Server, clients: int) -> Result:
    """Send INCR followed by WAIT 1, a pair that redis-benchmark cannot generate."""
    latencies = []
    with ExitStack() as stack, selectors.DefaultSelector() as selector:
        sent_at = {}
        replies = {}

        def send_commands(sock: socket.socket) -> None:
            key = PLAIN_NAME % (len(latencies) % NAMES)
            replies[sock] = 0
            sent_at[sock] = time.perf_counter()
            sock.sendall(f"INCR {key}\r\nWAIT 1 0\r\n".encode())

        for _ in range(clients):
            sock = stack.enter_context(socket.create_connection((HOST, server.port)))
            selector.register(sock, selectors.EVENT_READ, data=sock)
            send_commands(sock)
        deadline = time.perf_counter() + ROUND_S
        while time.perf_counter() < deadline:
            for sock in (key.data for key, _ in selector.select(ROUND_S)):
                replies[sock] += sock.recv(4096).count(b"\n")  # each reply is one line
                if replies[sock] == 2:
                    latencies.append(time.perf_counter() - sent_at[sock])
                    send_commands(sock)
    return Result(len(latencies) / ROUND_S, percentile(latencies, 99) * 1000)
