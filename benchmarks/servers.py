"""Measures the throughput and latency of nodes, beside Redis and a minimal Python server."""

import http.client
import json
import os
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

from loads import (
    BATCH_SIZE,
    NAMES,
    WINDOWED_NAME,
    Load,
    Result,
    Table,
    compare,
    percentile,
    redis_incr,
    redis_server,
    redis_wait,
    round_robin,
    write,
    wrk,
)
from processes import HOST, Server, run_cluster, synchronize, wait_until
from redis import Redis

LAG_SAMPLES = 300
IDLE_S = 10
# Where the load keeps a node pinned to one core, the servers that it is compared with are too.
PINNED = ["taskset", "--cpu-list", str(max(os.sched_getaffinity(0)))]


def single_increments(rounds: int) -> Table:
    """Compare servers that take one increment per request, without replication or persistence."""
    with (
        run_cluster(1) as [node],
        Server([*PINNED, sys.executable, "benchmarks/baselines.py"]) as threaded,
        redis_server(launcher=PINNED) as redis,
    ):
        create_counters([node])
        loads = {
            "counter-server": partial(wrk, node),
            "Minimal threaded server": partial(wrk, threaded),
            "Redis INCR": partial(redis_incr, redis),
        }
        return compare(loads, [8, 256], rounds)


def batches(rounds: int) -> Table:
    """Compare batches with Redis pipelines. Each set of names has a server of its own."""
    loads: dict[str, Load] = {}
    with ExitStack() as stack:
        for names in (NAMES, 100_000):
            [node] = stack.enter_context(run_cluster(1))
            create_counters([node], names)
            loads[f"counter-server, {names:,} names"] = partial(
                wrk, node, kind="batch", names=names
            )
            redis = stack.enter_context(redis_server(launcher=PINNED))
            loads[f"Redis, {names:,} names"] = partial(
                redis_incr, redis, pipeline=BATCH_SIZE, names=names
            )
        return compare(loads, [8], rounds)


def deduplication(rounds: int) -> Table:
    """Compare increments with and without a key. One node of three takes the load."""
    with run_cluster(3) as nodes:
        create_counters(nodes)
        loads = {
            "None": partial(load_cluster, nodes),
            "One per request": partial(load_cluster, nodes, kind="key"),
        }
        return compare(loads, [8], rounds)


def waiting_writes(rounds: int) -> Table:
    """Compare writes that wait for one of two replicas, or for the disk."""
    with (
        # /tmp is often held in memory, where fsync costs nothing.
        tempfile.TemporaryDirectory(dir="/var/tmp") as folder,
        run_cluster(3) as nodes,
        run_cluster(1, Path(folder)) as [durable_node],
        redis_server("--dir", folder, "--appendonly", "yes", "--appendfsync", "always") as durable,
        redis_server("--dir", folder, "--repl-diskless-sync-delay", "0") as primary,
        redis_replica(primary, folder),
        redis_replica(primary, folder),
        Redis(HOST, primary.port) as redis,
    ):
        create_counters(nodes)
        create_counters([durable_node])
        wait_until(lambda: redis.incr("ready") and redis.wait(2, 100) == 2, "Redis's replicas")
        loads = {
            "counter-server, acks=2": partial(load_cluster, nodes, query="?acks=2"),
            "Redis, WAIT 1": partial(redis_wait, primary),
            "counter-server, durable=true": partial(wrk, durable_node, query="?durable=true"),
            "Redis, appendfsync always": partial(redis_incr, durable),
        }
        return compare(loads, [1, 32], rounds)


def limits(rounds: int) -> Table:
    """Compare plain and strict increments with a limit, in a cluster of three nodes."""
    plain = "?max=1000000000"
    strict = f"{plain}&strict=true"
    with run_cluster(3) as nodes:
        create_counters(nodes)
        loads = {
            "Plain, at one node": partial(round_robin, nodes[:1], query=plain),
            "Strict, at one node": partial(round_robin, nodes[:1], query=strict),
            "Strict, round-robin": partial(round_robin, nodes, query=strict),
        }
        return compare(loads, [1, 32], rounds)


def quiet_cluster() -> Table:
    """Measure the replication lag under light load, and an idle node's CPU usage."""
    lags_ms = []
    with run_cluster(3) as nodes:
        with closing(connect(nodes[0])) as writer, closing(connect(nodes[1])) as reader:
            for _ in range(LAG_SAMPLES):
                time.sleep(0.1)  # Pushes would be paced if the increments came any faster.
                count = request_json(writer, "POST", "/increment")["count"]
                started_at = time.perf_counter()
                while request_json(reader, "GET", "/count")["count"] != count:
                    time.sleep(0.0005)
                lags_ms.append((time.perf_counter() - started_at) * 1000)
        before = nodes[0].cpu_seconds()
        time.sleep(IDLE_S)
        idle_cpu = (nodes[0].cpu_seconds() - before) / IDLE_S
    return {
        "Replication lag, p50 (ms)": {"Result": percentile(lags_ms, 50)},
        "Replication lag, p99 (ms)": {"Result": percentile(lags_ms, 99)},
        "Idle CPU per node (% of a core)": {"Result": idle_cpu * 100},
    }


def create_counters(nodes: list[Server], names: int = NAMES) -> None:
    """Create the counters in advance, so that the first round is like the others."""
    write(nodes[0], {WINDOWED_NAME % number: 1 for number in range(names)})
    synchronize(nodes)


def load_cluster(nodes: list[Server], clients: int, **options: str) -> Result:
    """Load the first node, and let the others catch up so that the next round has the CPU."""
    result = wrk(nodes[0], clients, **options)
    synchronize(nodes)
    return result


def redis_replica(primary: Server, folder: str) -> Server:
    """Return a replica that keeps its copy of the primary's snapshot in `folder`."""
    return redis_server("--dir", folder, "--replicaof", HOST, str(primary.port))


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
