"""Produce the tables and the chart in docs/performance.md. Takes about three minutes.

    apt install wrk redis-server
    pip install -e '.[benchmarks]'
    python benchmarks/servers.py --chart docs/performance.png

Servers and load generators share this machine's cores, so keep it otherwise idle and compare
figures only within one run. Each figure comes from the round with the median throughput.
"""

import argparse
import csv
import functools
import http.client
import json
import os
import platform
import secrets
import selectors
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

from matplotlib.figure import Figure
from processes import HOST, ROOT, Server, run_cluster, synchronize, wait_until
from tabulate import tabulate
from tqdm import tqdm

BATCH_SIZE = 100  # as in requests.lua
LAG_SAMPLES = 300
REPLICA_ID_LENGTH = 18  # an increment id starts with the id of its replica
IDLE_S = 10
SERVER_NAME = "counter-server"
ASGI_APP = "benchmarks.baselines:app"
BASELINES = {
    "minimal threaded server": ["benchmarks/baselines.py"],
    "minimal uvicorn app": ["-m", "uvicorn", ASGI_APP, "--no-access-log"],
    "minimal granian app": ["-m", "granian", ASGI_APP, "--interface=asgi"],
}


@dataclass(frozen=True, order=True)
class Result:
    """The throughput in increments per second, and the p99 latency of a request."""

    per_second: float
    p99_ms: float


# A load generator, called as load(clients, seconds).
Load = Callable[[int, int], Result]
# Yields (name, load) pairs. Each pair's servers run only until the next pair is requested.
Contenders = Iterator[tuple[str, Load]]
# Maps (contender name, number of clients) to a result.
Table = dict[tuple[str, int], Result]


def wrk(server: Server, kind: str = "plain", query: str = "", home: str | None = None) -> Load:
    """Return a load generator that sends one of the kinds of request in requests.lua.

    `home` is the replica id to put in session keys. Passing it gives each client its own thread.
    """

    def run(clients: int, seconds: int) -> Result:
        # A session allows one request in flight, and wrk keeps script state per thread.
        threads = clients if home else 1
        command = ["wrk", f"-t{threads}", f"-c{clients}", f"-d{seconds}", "--timeout=30"]
        command += ["-s", "benchmarks/requests.lua", f"{server.url}/{query}"]
        command += ["--", kind, secrets.token_hex(12)]
        if home:
            command.append(home)
        output = subprocess.check_output(command, cwd=ROOT, text=True)
        requests, duration_us, p99_us, errors = map(float, output.split("RESULT")[1].split())
        if errors:
            raise RuntimeError(f"some requests failed:\n{output}")
        increments = requests * (BATCH_SIZE if kind == "batch" else 1)
        return Result(increments / duration_us * 1e6, p99_us / 1000)

    return run


def redis_server(folder: Path, *options: str) -> Server:
    """Return a Redis server without snapshots."""
    return Server(["redis-server", "--bind", HOST, "--dir", str(folder), "--save", "", *options])


def redis_benchmark(server: Server, pipeline: int = 1) -> Load:
    """Return a load generator that sends INCR commands."""

    def send(clients: int, total: int) -> Result:
        options = f"-p {server.port} -c {clients} -n {total} -P {pipeline} -r 1000 -t incr --csv"
        output = subprocess.check_output(["redis-benchmark", *options.split()], text=True)
        [row] = csv.DictReader(output.splitlines())
        return Result(float(row["rps"]), float(row["p99_latency_ms"]))

    def run(clients: int, seconds: int) -> Result:
        # redis-benchmark has no duration option, so estimate the request count from a short run.
        estimate = send(clients, 100 * clients * pipeline)
        per_second = min(estimate.per_second, 100_000 * pipeline)
        return send(clients, int(per_second * seconds))

    return run


def redis_wait(server: Server, clients: int, seconds: int) -> Result:
    """Send INCR followed by WAIT 1, a pair that redis-benchmark cannot generate."""
    commands = b"INCR name\r\nWAIT 1 0\r\n"
    latencies = []
    with ExitStack() as stack, selectors.DefaultSelector() as selector:
        sent_at = {}
        replies = {}

        def send_commands(sock: socket.socket) -> None:
            replies[sock] = 0
            sent_at[sock] = time.perf_counter()
            sock.sendall(commands)

        for _ in range(clients):
            sock = stack.enter_context(socket.create_connection((HOST, server.port)))
            selector.register(sock, selectors.EVENT_READ, data=sock)
            send_commands(sock)
        deadline = time.perf_counter() + seconds
        while time.perf_counter() < deadline:
            for sock in (key.data for key, _ in selector.select(seconds)):
                replies[sock] += sock.recv(4096).count(b"\n")  # each reply is one line
                if replies[sock] == 2:
                    latencies.append(time.perf_counter() - sent_at[sock])
                    send_commands(sock)
    return Result(len(latencies) / seconds, percentile(latencies, 99) * 1000)


def percentile(values: list[float], rank: int) -> float:
    """Return the `rank`th percentile of `values`, for a rank from 1 to 99."""
    return statistics.quantiles(values, n=100, method="inclusive")[rank - 1]


def single_requests(folder: Path) -> Contenders:
    """Yield contenders that take one increment per request, without replication or persistence."""
    with run_cluster(1) as [node]:
        yield SERVER_NAME, wrk(node)
    for name, arguments in BASELINES.items():
        with Server([sys.executable, *arguments]) as server:
            yield name, wrk(server)
    with redis_server(folder) as server:
        yield "Redis INCR", redis_benchmark(server)


def batches(folder: Path) -> Contenders:
    """Yield contenders that take BATCH_SIZE increments per round trip."""
    with run_cluster(1) as [node]:
        yield SERVER_NAME, wrk(node, "batch")
    with redis_server(folder) as server:
        yield "Redis pipeline", redis_benchmark(server, BATCH_SIZE)


def deduplication() -> Contenders:
    """Yield a three-node cluster for each kind of idempotency key. One node takes the load."""
    for label, kind in {"no key": "plain", "session": "session", "key": "key"}.items():
        with run_cluster(3) as nodes, closing(connect(nodes[0])) as connection:
            home = request_json(connection, "POST", "/increment")["id"][:REPLICA_ID_LENGTH]
            yield f"{SERVER_NAME}, {label}", wrk(nodes[0], kind, home=home)
            synchronize(nodes)


def safe_writes(folder: Path) -> Contenders:
    """Yield contenders whose writes wait for one of two replicas, or for the disk."""
    with run_cluster(3) as nodes:
        yield f"{SERVER_NAME}, acks=2", wrk(nodes[0], query="?acks=2")
    with redis_server(folder, "--repl-diskless-sync-delay", "0") as primary:
        replica = ["--replicaof", HOST, str(primary.port)]
        info = ["redis-cli", "-p", str(primary.port), "info", "replication"]
        with redis_server(folder, *replica), redis_server(folder, *replica):
            wait_until(lambda: subprocess.check_output(info).count(b"=online") == 2, "replicas")
            time.sleep(1)  # Redis starts streaming only after a replica's next periodic ACK
            yield "Redis, WAIT 1", functools.partial(redis_wait, primary)
    with run_cluster(1, folder) as [node]:
        yield f"{SERVER_NAME}, durable=true", wrk(node, query="?durable=true")
    with redis_server(folder, "--appendonly", "yes", "--appendfsync", "always") as server:
        yield "Redis, appendfsync always", redis_benchmark(server)


def interpreters(pythons: list[str]) -> Contenders:
    """Yield a standalone node running on each Python interpreter."""
    for python in pythons:
        version = subprocess.check_output([python, "-VV"], text=True)
        build = "free-threaded" if "free-threading" in version else "standard"
        with run_cluster(1, python=python) as [node]:
            yield f"Python {version.split()[1]}, {build}", wrk(node)


def connect(node: Server) -> http.client.HTTPConnection:
    """Return a plain connection, which adds less latency than a requests session."""
    return http.client.HTTPConnection(HOST, node.port)


def request_json(connection: http.client.HTTPConnection, method: str, path: str) -> dict[str, str]:
    """Send a request and return its JSON response."""
    connection.request(method, path)
    response = connection.getresponse()
    if response.status != 200:
        raise RuntimeError(f"{method} {path} failed: {response.read()!r}")
    return json.load(response)


def report_quiet_cluster() -> None:
    """Print the replication lag under light load, and an idle node's traffic and CPU usage."""
    lags_ms = []
    with run_cluster(3) as nodes:
        with closing(connect(nodes[0])) as writer, closing(connect(nodes[1])) as reader:
            for _ in range(LAG_SAMPLES):
                time.sleep(0.02)
                increment_id = request_json(writer, "POST", "/increment")["id"]
                started_at = time.perf_counter()
                request_json(reader, "GET", f"/count?after={increment_id}")
                lags_ms.append((time.perf_counter() - started_at) * 1000)
        before = nodes[0].metrics()
        time.sleep(IDLE_S)
        after = nodes[0].metrics()
    rates = {name: (after[name] - before[name]) / IDLE_S for name in before}
    rows = [
        ("Replication lag, p50 (ms)", percentile(lags_ms, 50)),
        ("Replication lag, p99 (ms)", percentile(lags_ms, 99)),
        ("Idle traffic per node (bytes/s)", rates["counter_gossip_sent_bytes_total"]),
        ("Idle CPU per node (% of a core)", rates["process_cpu_seconds_total"] * 100),
    ]
    print_table("Three nodes under light load", ["Measurement", "Value"], rows)


def measure(
    title: str, contenders: Contenders, clients: list[int], rounds: int, seconds: int
) -> Table:
    """Run every contender with each number of clients, and print and return the results."""
    table: Table = {}
    with closing(contenders):
        for name, load in contenders:
            for count in clients:
                label = f"{title}: {name}, {count} clients"
                progress = tqdm(range(rounds), label, leave=False, disable=None)
                table[name, count] = statistics.median_low(
                    [load(count, seconds) for _ in progress]
                )
    rows = [
        (name, count, round(result.per_second), result.p99_ms)
        for (name, count), result in table.items()
    ]
    print_table(title, ["Server", "Clients", "Increments/s", "p99 (ms)"], rows)
    return table


def print_table(title: str, headers: list[str], rows: list[tuple]) -> None:
    """Print a Markdown table under a heading."""
    text = tabulate(rows, headers, tablefmt="pipe", intfmt=",", floatfmt=",.1f")
    print(f"\n## {title}\n\n{text}", flush=True)


def draw_chart(tables: dict[str, Table], path: Path) -> None:
    """Draw each table's throughput at its highest number of clients."""
    figure = Figure(figsize=(9, 1.8 * len(tables)), layout="constrained")
    heights = [len({name for name, _ in table}) for table in tables.values()]
    panels = figure.subplots(len(tables), height_ratios=heights)
    for axes, (title, table) in zip(panels, tables.items(), strict=True):
        clients = max(count for _, count in table)
        rates = {name: table[name, clients].per_second for name, _ in table}
        colors = [
            "tab:blue" if name.startswith((SERVER_NAME, "Python")) else "silver" for name in rates
        ]
        bars = axes.barh(list(rates), list(rates.values()), color=colors)
        axes.bar_label(bars, fmt="{:,.0f}", padding=4)
        axes.set_title(f"{title} (increments/s, {clients} clients)", loc="left", fontsize=11)
        axes.set(xticks=[], xmargin=0.15)
        axes.invert_yaxis()
        axes.spines[["top", "right", "bottom"]].set_visible(False)
    figure.savefig(path, dpi=110)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--chart", type=Path, metavar="FILE", help="also draw a chart")
    parser.add_argument("--rounds", type=int, default=3, help="rounds per figure (default: 3)")
    parser.add_argument("--seconds", type=int, default=2, help="length of a round (default: 2)")
    parser.add_argument(
        "--python",
        action="append",
        metavar="PATH",
        help="also measure a node on this interpreter, which needs requests; repeatable",
    )
    options = parser.parse_args()
    for program in ("wrk", "redis-server", "redis-benchmark", *(options.python or [])):
        if not shutil.which(program):
            parser.error(f"{program} is not installed")

    print(f"Python {platform.python_version()}, {platform.machine()}, {os.cpu_count()} cores")
    # /tmp is often held in memory, where fsync costs nothing.
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name:
        folder = Path(name)
        comparisons = {
            "One node": (single_requests(folder), [8, 64]),
            f"Batches of {BATCH_SIZE}": (batches(folder), [8]),
            "Three nodes": (deduplication(), [8]),
            "Waiting for a replica or the disk": (safe_writes(folder), [1, 32]),
        }
        if options.python:
            comparisons["Interpreters"] = (interpreters(options.python), [8, 64])
        tables = {
            title: measure(title, contenders, clients, options.rounds, options.seconds)
            for title, (contenders, clients) in comparisons.items()
        }
    if options.chart:
        draw_chart(tables, options.chart)
    report_quiet_cluster()


if __name__ == "__main__":
    main()
