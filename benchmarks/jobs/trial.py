"""Runs a job's nodes, and measures what the job costs them and their caller. Needs Linux."""

import gc
import re
import reprlib
import resource
import secrets
import tempfile
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from counter_client import Row
from processes import Server, run_cluster

from .interfaces import Client, Command, Http, Interface

Sizes = Mapping[type[Interface], int]  # the usual size of a job, for each interface that has it


@dataclass(frozen=True)
class Cost:
    """What one call has cost.

    Attributes:
        cpu_s: The CPU time of the nodes and the caller together.
        node_bytes: The peak memory of the largest node, or 0 if none is running.
        caller_bytes: The peak memory of a command, or how much the job's own process has grown.
        disk_bytes: What the nodes and the caller have written to disk.
    """

    cpu_s: float
    node_bytes: int
    caller_bytes: int
    disk_bytes: int


class Trial:
    """One job at one size, for one checkout. The job is called once for each interface."""

    # These two change with each interface.
    interface: type[Interface]
    size: int

    def __init__(self, checkout: Path, folder: Path, running: ExitStack) -> None:
        self.checkout = checkout
        self.folder = folder
        self.nodes: list[Server] = []
        self.costs: dict[str, Cost] = {}
        self._running = running
        self._rows: list[Row] = []

    def start(self, *, nodes: int = 1, data_files: bool = False) -> Any:
        """Replace any running nodes with empty ones, and return the interface to the first."""
        self._running.close()
        folder = Path(tempfile.mkdtemp(dir=self.folder)) if data_files else None
        # With a name of its own, the cluster cannot join another through a reused port.
        options = ["--cluster", f"benchmark-{secrets.token_hex(4)}"]
        cluster = run_cluster(nodes, folder, options=options, checkout=self.checkout)
        self.nodes = self._running.enter_context(cluster)
        return self._connect()

    def start_with(
        self, make_rows: Callable[[int], list[Row]], *, data_files: bool = False
    ) -> tuple[Any, list[Row]]:
        """Return the interface to a node that holds `make_rows(size)`, and those rows.

        Loading takes longer than most reads, so all of a job's interfaces share the node.
        """
        if not self._rows:
            self.start(data_files=data_files)
            self._rows = make_rows(self.size)
            self.http().load(self._rows)
        return self._connect(), self._rows

    def http(self, node: int = 0) -> Http:
        """Return a new connection to a node, with which to prepare or check a job."""
        return Http(self.nodes[node], self.checkout, self.folder)

    def measure[T](self, call: Callable[[], T], *, repeat: int = 1) -> T:
        """Record the cost of `call`, and return its result.

        A call that takes only milliseconds should be repeated. Its cost is then the mean.
        """
        self._caller.peak_bytes = None
        gc.collect()
        for process in ["self", *self._node_pids()]:
            Path(f"/proc/{process}/clear_refs").write_text("5")  # resets the peak memory
        memory_before = peak_bytes("self")
        disk_before = self._disk_bytes()
        cpu_before = self._cpu_seconds()

        for _ in range(repeat):
            result = call()

        self.costs[self.interface.label] = Cost(
            cpu_s=(self._cpu_seconds() - cpu_before) / repeat,
            node_bytes=max(map(peak_bytes, self._node_pids()), default=0),
            caller_bytes=self._caller.peak_bytes or max(peak_bytes("self") - memory_before, 0),
            disk_bytes=(self._disk_bytes() - disk_before) // repeat,
        )
        return result

    def measure_each[T](self, call: Callable[..., T], arguments: list[tuple[Any, ...]]) -> list[T]:
        """Record the total cost of a call for each tuple of `arguments`, and return the results."""
        return self.measure(lambda: [call(*each) for each in arguments])

    def _connect(self) -> Interface:
        self._caller = self.interface(self.nodes[0], self.checkout, self.folder)
        return self._caller

    def _node_pids(self) -> list[int]:
        return [node.pid for node in self.nodes if node.is_running()]

    def _cpu_seconds(self) -> float:
        exited = resource.getrusage(resource.RUSAGE_CHILDREN)  # commands and stopped nodes
        running = sum(node.cpu_seconds() for node in self.nodes if node.is_running())
        return time.process_time() + exited.ru_utime + exited.ru_stime + running

    def _disk_bytes(self) -> int:
        # Linux adds the writes of a process that has exited to those of its parent.
        return sum(read_proc(each, "io", "write_bytes") for each in ["self", *self._node_pids()])


@dataclass(frozen=True)
class Job:
    """A function that measures one feature, with its usual sizes and their unit."""

    function: Callable[[Trial], None]
    sizes: Sizes
    unit: str

    @property
    def name(self) -> str:
        return self.function.__name__.replace("_", "-")

    def run(self, checkout: Path, factor: int) -> dict[str, Cost]:
        """Return the cost through each interface, at `factor` times the usual size."""
        # /tmp is often held in memory, where nothing is written to disk.
        with tempfile.TemporaryDirectory(dir="/var/tmp") as folder, ExitStack() as running:
            trial = Trial(checkout, Path(folder), running)
            for interface, size in self.sizes.items():
                trial.interface, trial.size = interface, size * factor
                self.function(trial)
        return trial.costs


def job(sizes: Sizes, unit: str) -> Callable[[Callable[[Trial], None]], Job]:
    """Turn a function into a job. Its docstring, which is one line, describes it in --help."""
    return lambda function: Job(function, sizes, unit)


def everywhere(size: int, *, command: int | None = None) -> Sizes:
    """Return the same size for HTTP, the client and `counter`, unless `command` gives another."""
    return {Http: size, Client: size, Command: command or size}


def check(actual: object, expected: object) -> None:
    """Fail the job if its result is wrong."""
    if actual != expected:
        raise AssertionError(f"expected {reprlib.repr(expected)}, but got {reprlib.repr(actual)}")


def peak_bytes(process: int | str) -> int:
    """Return a process's peak resident memory."""
    return read_proc(process, "status", "VmHWM") * 1024


def read_proc(process: int | str, file: str, field: str) -> int:
    """Return the number in a line such as "VmHWM: 1024 kB" of /proc/PROCESS/FILE."""
    text = Path(f"/proc/{process}/{file}").read_text()
    [number] = re.findall(rf"^{field}:\s*(\d+)", text, re.MULTILINE)
    return int(number)
