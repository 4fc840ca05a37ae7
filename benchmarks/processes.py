"""Starts and stops the servers that the benchmarks measure."""

import contextlib
import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import requests

ROOT = Path(__file__).resolve().parents[1]
HOST = "127.0.0.1"
TIMEOUT_S = 120.0


def wait_until(condition: Callable[[], object], description: str) -> None:
    """Poll until `condition` is true, treating connection errors as false."""
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if condition():
                return
        time.sleep(0.1)
    raise TimeoutError(f"timed out waiting for {description}")


def free_ports(count: int) -> list[int]:
    """Return unused ports below the ephemeral range, so they stay free during a restart."""
    ports: list[int] = []
    port = 20_000 + os.getpid() * 10 % 10_000  # concurrent runs start at different ports
    while len(ports) < count:
        with contextlib.suppress(OSError), socket.create_server((HOST, port)):
            ports.append(port)
        port += 1
    return ports


class Server:
    """A restartable process that takes `--port`. It runs for the duration of a with block."""

    def __init__(
        self, command: Sequence[str], port: int | None = None, log: Path = Path(os.devnull)
    ) -> None:
        self.port = port or free_ports(1)[0]
        self.url = f"http://{HOST}:{self.port}"
        self.command = [*command, "--port", str(self.port)]
        self._log = log

    def __enter__(self) -> Server:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop(signal.SIGKILL)

    def start(self) -> None:
        """Start the process and wait until it accepts connections."""
        with self._log.open("a") as log:
            self._process = subprocess.Popen(
                self.command, cwd=ROOT, stdout=log, stderr=log, start_new_session=True
            )
        try:
            wait_until(self._is_listening, self.url)
        except BaseException:
            self.stop(signal.SIGKILL)
            raise

    def stop(self, signal_number: int) -> int:
        """Signal the process and its children, wait for it to exit, and return its status."""
        if self.is_running():
            os.killpg(self.pid, signal_number)
        return self._process.wait(TIMEOUT_S)

    @property
    def pid(self) -> int:
        return self._process.pid

    def is_running(self) -> bool:
        return self._process.poll() is None

    def get(self, path: str) -> requests.Response:
        """Send a GET request."""
        return requests.get(self.url + path, timeout=30)

    def metrics(self) -> dict[str, float]:
        """Return a node's unlabeled Prometheus metrics."""
        samples = re.findall(r"^(\w+) (\S+)$", self.get("/metrics").text, re.MULTILINE)
        return {name: float(value) for name, value in samples}

    def resident_bytes(self) -> int:
        """Return the process's resident memory. Needs Linux."""
        pages = Path(f"/proc/{self.pid}/statm").read_text().split()[1]
        return int(pages) * os.sysconf("SC_PAGE_SIZE")

    def cpu_seconds(self) -> float:
        """Return the CPU time that the process has used. Needs Linux."""
        # /proc counts in steps of 10 ms, which is too coarse for one request. This is the id that
        # C's clock_getcpuclockid() would return; Python lacks that function.
        return time.clock_gettime(~self.pid << 3 | 2)

    def _is_listening(self) -> bool:
        if not self.is_running():
            raise RuntimeError(f"exited during startup: {' '.join(self.command)}")
        with socket.create_connection((HOST, self.port)):
            return True


@contextlib.contextmanager
def run_cluster(
    size: int,
    folder: Path | None = None,
    python: str = sys.executable,
    options: Sequence[str] = (),
    checkout: Path = ROOT,
) -> Iterator[list[Server]]:
    """Run nodes with the same `options`. With a `folder`, each has a data file and log there."""
    ports = free_ports(size)
    peers = ["--peers", ",".join(f"{HOST}:{port}" for port in ports)] if size > 1 else []
    with contextlib.ExitStack() as stack:
        nodes = []
        for number, port in enumerate(ports, start=1):
            data = ["--data", str(folder / f"node{number}.db")] if folder else []
            log = folder / f"node{number}.log" if folder else Path(os.devnull)
            command = [python, str(checkout / "counter_server.py"), *peers, *data, *options]
            nodes.append(stack.enter_context(Server(command, port, log)))
        synchronize(nodes)
        yield nodes


def synchronize(nodes: Sequence[Server]) -> None:
    """Wait until every node has applied all increments accepted so far."""

    def has_pulled_from_all_peers(node: Server) -> bool:
        return node.get("/count?fresh=true").json().get("nodes") == len(nodes)

    wait_until(lambda: all(map(has_pulled_from_all_peers, nodes)), "the nodes to synchronize")
