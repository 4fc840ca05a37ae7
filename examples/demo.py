"""Start three nodes, crash one, restart it, and watch the counts converge.

    pip install requests
    python examples/demo.py

The nodes keep nothing on disk, so the restarted node recovers its count from its peers.
"""

import contextlib
import socket
import subprocess
import sys
import time
from pathlib import Path

import requests

SERVER = Path(__file__).resolve().parents[1] / "counter_server.py"
CONVERGENCE_TIMEOUT_S = 60
POLL_INTERVAL_S = 0.05


class Node:
    """A counter_server.py process on a free port, which is killed when `cleanup` closes."""

    def __init__(self, name: str, cleanup: contextlib.ExitStack) -> None:
        self.name = name
        self.port = find_free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self._cleanup = cleanup

    def start(self, seed: Node | None = None) -> None:
        """Start the process. The node joins the cluster through `seed`, if one is given."""
        command = [sys.executable, SERVER, "--port", str(self.port), "--log-level", "error"]
        if seed is not None:
            command += ["--peers", f"127.0.0.1:{seed.port}"]

        self._process = subprocess.Popen(command)
        self._cleanup.callback(self.kill)

    def kill(self) -> None:
        """End the process without warning, as a crash would."""
        self._process.kill()
        self._process.wait()

    def increment(self, times: int = 1, key: str | None = None) -> None:
        """Send increments to the node, optionally with an idempotency key."""
        headers = {"Idempotency-Key": key} if key else {}
        for _ in range(times):
            response = requests.post(f"{self.url}/increment", headers=headers, timeout=10)
            response.raise_for_status()

    def status(self) -> int | str:
        """Return the node's count, or "down" or "joining" if it has no count to report."""
        try:
            response = requests.get(f"{self.url}/count", timeout=10)
        except requests.ConnectionError:
            return "down"

        body = response.json()
        if not response.ok or body.get("joining"):
            return "joining"
        return body["count"]


def find_free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        _host, port = probe.getsockname()
    return port


def watch_until(nodes: list[Node], expected: list[int | str]) -> None:
    """Print the status of all nodes whenever it changes, until it is as expected."""
    deadline = time.monotonic() + CONVERGENCE_TIMEOUT_S
    last_printed = None
    while last_printed != expected:
        if time.monotonic() > deadline:
            sys.exit("The nodes did not converge.")

        statuses = [node.status() for node in nodes]
        if statuses != last_printed:
            print_statuses(nodes, statuses)
            last_printed = statuses
        time.sleep(POLL_INTERVAL_S)


def print_statuses(nodes: list[Node], statuses: list[int | str]) -> None:
    columns = [f"{node.name}: {status:<8}" for node, status in zip(nodes, statuses, strict=True)]
    print("   " + " ".join(columns))


def main() -> None:
    with contextlib.ExitStack() as cleanup:
        node_a = Node("A", cleanup)
        node_b = Node("B", cleanup)
        node_c = Node("C", cleanup)
        nodes = [node_a, node_b, node_c]

        print("Starting three nodes. B and C know only A, and find each other by gossip.")
        node_a.start()
        node_b.start(seed=node_a)
        node_c.start(seed=node_a)
        watch_until(nodes, [0, 0, 0])

        print("\nSending 10 increments to each node.")
        for node in nodes:
            node.increment(times=10)
        watch_until(nodes, [30, 30, 30])

        print("\nKilling A, then sending 10 more each to B and C.")
        node_a.kill()
        node_b.increment(times=10)
        node_c.increment(times=10)
        watch_until(nodes, ["down", 50, 50])

        print("\nSending one request to B and retrying it at C with the same idempotency key.")
        node_b.increment(key="order-1")
        node_c.increment(key="order-1")
        watch_until(nodes, ["down", 51, 51])

        print("\nRestarting A with empty memory.")
        node_a.start(seed=node_b)
        watch_until(nodes, [51, 51, 51])

        print("\nAll nodes agree: nothing was lost or counted twice.")


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):
        main()
