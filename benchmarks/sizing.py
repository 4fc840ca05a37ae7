"""Measures the memory and the disk space for the workloads under "Capacity" in docs/operations.md.

    pip install -e '.[benchmarks]' ./client
    python benchmarks/sizing.py

For each workload, a node loads a prepared data file and adds up its latest windows. Then a second
node joins it with an empty disk. The table has the larger peak of their resident memory, and the
larger of their files. It replaces the one in benchmarks/README.md.

This takes about 15 minutes and 6 GB of memory, and needs Linux. The machine need not be idle.
"""

import contextlib
import re
import signal
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import requests
from capacity import History
from data_files import Counts, write_data_file
from loads import Table
from processes import HOST, Server
from tables import PAGE, find_table, format_table, replace_table

TITLE = "Workload"
MB = 10**6
DAY_S = 86_400
# At the default --max-windows, this many rows with one window each fill a node.
MAX_ROWS = 1_100_000
MAX_KEYS = 10_000_000


@dataclass(frozen=True)
class Workload:
    counters: list[Counts]
    writers: int
    keys: int


def list_workloads() -> Iterator[tuple[str, Workload]]:
    history = History(10_000)
    yield "10,000 pages, 400 days", Workload(list(history.list_views()), writers=3, keys=0)
    usage = list(history.list_usage())
    yield "10,000 customers, 4 million keys", Workload(usage, writers=3, keys=4_000_000)

    yesterday = int(time.time() // DAY_S) - 1
    day = range(yesterday, yesterday + 1)
    pages = [(f"views/blog/some-post-{number}@1d", day, 300) for number in range(MAX_ROWS)]
    yield "Full at the default limits", Workload(pages, writers=1, keys=MAX_KEYS)


def measure(workload: Workload, folder: Path) -> dict[str, float]:
    files = [folder / "first.db", folder / "second.db"]
    write_data_file(files[0], workload.counters, workload.writers, workload.keys)
    command = [sys.executable, "counter_server.py", "--max-windows", "30000000", "--data"]

    with Server([*command, str(files[0])]) as first:
        wait_until_ready(first)
        for width in "1d", "1mo":
            period = {"window": width, "last": 12}
            requests.get(f"{first.url}/sum", params=period).raise_for_status()
        with Server([*command, str(files[1]), "--peers", f"{HOST}:{first.port}"]) as second:
            wait_until_ready(second)
            wait_until_saved(second)
            for node in first, second:
                if node.metrics()["counter_idempotency_keys"] != workload.keys:
                    raise SystemExit(f"{node.url} does not have the workload's keys")
            memory = max(peak_resident_bytes(first), peak_resident_bytes(second))

    disk = max(file.stat().st_size for file in files)
    return {"Peak memory (MB)": memory / MB, "Data file (MB)": disk / MB}


def wait_until_ready(node: Server) -> None:
    """Wait without a timeout, because ten million keys take minutes on a busy machine."""
    while node.is_running():
        with contextlib.suppress(requests.Timeout):
            if node.get("/readyz").ok:
                return
        time.sleep(1)
    raise SystemExit(f"{node.url} has exited")


def wait_until_saved(node: Server) -> None:
    while requests.post(f"{node.url}/increment?durable=true&timeout=60").status_code == 202:
        pass


def peak_resident_bytes(node: Server) -> int:
    [kibibytes] = re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{node.pid}/status").read_text())
    return int(kibibytes) * 1024


def main() -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # unwind and stop the nodes
    find_table(PAGE, TITLE)  # Fail now rather than after minutes of measuring.
    table: Table = {}
    for label, workload in list_workloads():
        # /tmp is often held in memory.
        with tempfile.TemporaryDirectory(prefix="sizing-", dir="/var/tmp") as folder:
            table[label] = {**measure(workload, Path(folder))}
        print(label, table[label], file=sys.stderr)
    print(format_table(TITLE, table))
    replace_table(PAGE, TITLE, table)


if __name__ == "__main__":
    main()
