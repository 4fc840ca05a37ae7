"""Start three nodes, crash one, restart it, and watch the counts converge.

    pip install requests
    python examples/demo.py

The nodes keep nothing on disk, so the restarted one recovers its count from its peers.
"""

import contextlib
import socket
import subprocess
import sys
import time
from pathlib import Path

import requests

SERVER = Path(__file__).resolve().parents[1] / "counter_server.py"


class Node:
    """A counter_server.py process on a free port."""

    def __init__(self, name: str, cleanup: contextlib.ExitStack) -> None:
        self.name = name
        self._cleanup = cleanup
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.port = probe.getsockname()[1]
        self.url = f"http://127.0.0.1:{self.port}"

    def start(self, seed: "Node | None" = None) -> None:
        command = [sys.executable, SERVER, "--port", str(self.port), "--log-level", "error"]
        peers = ["--peers", f"127.0.0.1:{seed.port}"] if seed else []
        self._process = subprocess.Popen([*command, *peers])
        self._cleanup.callback(self.kill)

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()

    def increment(self, times: int = 1, key: str | None = None) -> None:
        headers = {"Idempotency-Key": key} if key else {}
        for _ in range(times):
            requests.post(f"{self.url}/increment", headers=headers, timeout=10).raise_for_status()

    def status(self) -> int | str:
        """Return the node's count, or "down" or "joining" if it has none to report."""
        try:
            state = requests.get(f"{self.url}/count", timeout=10).json()
        except requests.ConnectionError:
            return "down"
        return "joining" if state.get("joining") else state["count"]


def watch_until(nodes: list[Node], *expected: int | str) -> None:
    """Print every node's count whenever one changes, until they are as expected."""
    deadline = time.monotonic() + 60
    shown = None
    while shown != expected:
        if time.monotonic() > deadline:
            sys.exit("The nodes did not converge.")
        counts = {node.name: node.status() for node in nodes}
        if tuple(counts.values()) != shown:
            print("  ", *(f"{name}: {count:<8}" for name, count in counts.items()))
        shown = tuple(counts.values())
        time.sleep(0.05)


def main() -> None:
    with contextlib.ExitStack() as cleanup:
        nodes = [Node(name, cleanup) for name in "ABC"]
        a, b, c = nodes

        print("Starting three nodes. B and C know only A, and find each other by gossip.")
        a.start()
        b.start(seed=a)
        c.start(seed=a)
        watch_until(nodes, 0, 0, 0)

        print("\nSending 10 increments to each node.")
        for node in nodes:
            node.increment(10)
        watch_until(nodes, 30, 30, 30)

        print("\nKilling A, then sending 10 more each to B and C.")
        a.kill()
        b.increment(10)
        c.increment(10)
        watch_until(nodes, "down", 50, 50)

        print("\nSending one request to B and retrying it at C with the same idempotency key.")
        b.increment(key="order-1")
        c.increment(key="order-1")
        watch_until(nodes, "down", 51, 51)

        print("\nRestarting A with empty memory.")
        a.start(seed=b)
        watch_until(nodes, 51, 51, 51)

        print("\nAll nodes agree: nothing was lost or counted twice.")


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):
        main()
