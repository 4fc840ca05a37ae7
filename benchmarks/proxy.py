"""Send steady increments through deploy/nginx.conf, with a rolling restart halfway through.

    python benchmarks/proxy.py [--seconds 300] [--rate 1200]

Exits with status 1 if a request fails or the count is wrong. The key table should level off after
two minutes, which is twice the TTL of the proxy's keys. Needs nginx.
"""

import argparse
import contextlib
import http.client
import secrets
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import requests
from processes import HOST, ROOT, Server, free_ports, wait_until

CONNECTIONS = 20
ANONYMOUS_CONNECTIONS = 2
PAGES = 100
REPORTS = 20
TOKEN = {"Authorization": "Bearer owner"}


@contextlib.contextmanager
def run_nodes(ports: Sequence[int], folder: Path) -> Iterator[list[Server]]:
    """Run nodes with tokens and a secret, and otherwise with default options."""
    (folder / "tokens").write_text("write owner\ncount - views/@1d\n")
    (folder / "secret").write_text(secrets.token_hex(32))
    command = [sys.executable, "counter_server.py"]
    command += ["--peers", ",".join(f"{HOST}:{port}" for port in ports)]
    command += ["--token-file", f"{folder}/tokens", "--secret-file", f"{folder}/secret"]
    with contextlib.ExitStack() as stack:
        nodes = [stack.enter_context(Server(command, port)) for port in ports]
        wait_until_ready(nodes)
        yield nodes


def wait_until_ready(nodes: Sequence[Server]) -> None:
    """Wait until every node has caught up."""
    wait_until(lambda: all(node.get("/readyz").ok for node in nodes), "the nodes to be ready")


@contextlib.contextmanager
def run_nginx(port: int, nodes: Sequence[Server], folder: Path) -> Iterator[None]:
    """Run the shipped file, changing only its ports and where it keeps its own files."""
    config = (ROOT / "deploy/nginx.conf").read_text().replace("127.0.0.1:8000", f"{HOST}:{port}")
    for placeholder, node in enumerate(nodes, start=8080):
        config = config.replace(f"{HOST}:{placeholder}", f"{HOST}:{node.port}")
    (folder / "nginx.conf").write_text(config)
    command = ["nginx", "-p", str(folder), "-c", "nginx.conf", "-e", "errors"]
    with subprocess.Popen([*command, "-g", "daemon off; pid pid;"]) as process:
        try:
            wait_until(lambda: socket.create_connection((HOST, port)).close() is None, "nginx")
            yield
        finally:
            process.terminate()


def send(port: int, headers: dict[str, str], rate: float, seconds: float) -> Counter[int]:
    """Send increments at a fixed rate, without retrying, and count the statuses."""
    statuses: Counter[int] = Counter()
    started_at = time.monotonic()
    # requests would take more CPU time than the nodes do.
    with contextlib.closing(http.client.HTTPConnection(HOST, port)) as connection:
        for number in range(round(rate * seconds)):
            time.sleep(max(0, started_at + number / rate - time.monotonic()))
            connection.request("POST", f"/increment/views/{number % PAGES}@1d", None, headers)
            response = connection.getresponse()
            response.read()
            statuses[response.status] += 1
    return statuses


def observe(nodes: Sequence[Server], seconds: float) -> None:
    """Print the size of each node's key table periodically, and restart the nodes halfway."""
    started_at = time.monotonic()
    for report in range(1, REPORTS + 1):
        time.sleep(max(0, started_at + seconds * report / REPORTS - time.monotonic()))
        keys = [int(node.metrics()["counter_idempotency_keys"]) for node in nodes]
        print(f"{time.monotonic() - started_at:4.0f} s  keys: {keys}", flush=True)
        if report == REPORTS // 2:
            for node in nodes:
                node.stop(signal.SIGTERM)
                node.start()
                wait_until_ready(nodes)
                print(f"{time.monotonic() - started_at:4.0f} s  restarted {node.url}")


def count_views(node: Server) -> int:
    """Return the total of all pages, even if midnight has passed."""
    urls = [f"{node.url}/count/views/{page}@1d?last=2&fresh=true" for page in range(PAGES)]
    return sum(requests.get(url, headers=TOKEN, timeout=30).json()["total"] for url in urls)


def main() -> int:
    """Run the benchmark and return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--seconds", type=float, default=300)
    parser.add_argument("--rate", type=float, default=1200, help="requests per second")
    options = parser.parse_args()
    port, *node_ports = free_ports(4)
    with (
        tempfile.TemporaryDirectory() as folder,
        run_nodes(node_ports, Path(folder)) as nodes,
        run_nginx(port, nodes, Path(folder)),
        ThreadPoolExecutor(CONNECTIONS) as pool,
    ):
        started_at = time.monotonic()
        rate = options.rate / CONNECTIONS
        callers = [{} if index < ANONYMOUS_CONNECTIONS else TOKEN for index in range(CONNECTIONS)]
        results = pool.map(lambda headers: send(port, headers, rate, options.seconds), callers)
        observe(nodes, options.seconds)
        statuses = sum(results, Counter())
        print(f"requests/s: {statuses.total() / (time.monotonic() - started_at):.0f}")
        counts = [count_views(node) for node in nodes]
    print(f"statuses: {dict(statuses)}\ncounts: {counts}")
    return 0 if statuses.keys() == {200} and set(counts) == {statuses[200]} else 1


if __name__ == "__main__":
    sys.exit(main())
