"""Check that a cluster stays exact and its memory stays flat under sustained load.

    pip install -e '.[benchmarks]' ./client
    python benchmarks/soak.py --minutes 70

Three nodes with default options and data files count views, usage and limits while they are
killed and restarted. The output folder receives samples.csv as the run progresses, the logs,
and finally soak.png. A call or restart that fails is logged in client.log, and the run goes on.
The exit status is 1 if a count is wrong, memory or writers grow, or anything failed.
"""

import argparse
import contextlib
import csv
import itertools
import logging
import random
import signal
import sys
import tempfile
import threading
import time
import uuid
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import astuple, dataclass, fields
from pathlib import Path
from statistics import mean
from typing import Any

from counter_client import CounterError, Counters, MayHaveCounted, NotSafeYet, OutOfBounds
from matplotlib.figure import Figure
from processes import Server, run_cluster, synchronize
from tqdm import tqdm

PAGES = [f"views/blog/{number}/@1d" for number in range(2000)]
# Page popularity follows Zipf's law.
CUMULATIVE_WEIGHTS = list(itertools.accumulate(1 / rank for rank in range(1, len(PAGES) + 1)))
VIEWS_PER_SECOND = 500
WEBHOOKS_PER_SECOND = 10
CART_LIFETIME = 100  # in calls of its recipe, and thus in seconds
REPORT_INTERVAL_S = 5
MIN_PAUSE_S = 0.02  # lets inject_faults() take kill_lock even while a recipe is catching up
SAMPLE_INTERVAL_S = 10
FAULT_INTERVAL_S = 300
MAX_MEMORY_GROWTH = 0.10


class CapacityRejections(logging.Handler):
    """Counts rejections for lack of capacity, including those that failover hid."""

    total = 0

    def emit(self, record: logging.LogRecord) -> None:
        if "--max-" in record.getMessage():  # each such error names the option to raise
            self.total += 1


class Workload:
    """Client traffic of several kinds, each doing a second's work per call."""

    def __init__(self, nodes: list[Server], orders_per_second: int) -> None:
        # A crash may lose the latest writes with acks=1 by design, so they take this lock, and
        # inject_faults() holds it during a kill. The other recipes keep running.
        self.kill_lock = threading.Lock()
        self.expected: Counter[str] = Counter()  # each name is updated by only one thread
        self.failures: list[Exception] = []
        self.reports: Counter[str] = Counter()  # how many were "right" and "wrong"
        self.deletions = 0
        self._orders_per_second = orders_per_second
        self._billed = 0
        self._counters = Counters([node.url for node in nodes], timeout=10, deadline=120)
        self.views = self._counters.buffer(acks=2)
        self.recipes = [
            self._place_orders,
            self._view_pages,
            self._meter,
            self._limit_rate,
            self._receive_webhooks,
            self._replace_cart,
        ]

    def repeat(self, recipe: Callable[[], None], stopped: threading.Event) -> None:
        """Run a recipe once a second until `stopped`, catching up after any delay."""
        for due in itertools.count(time.monotonic()):
            if stopped.wait(max(due - time.monotonic(), MIN_PAUSE_S)):
                return
            self.attempt(recipe)

    def attempt(self, action: Callable[[], object]) -> bool:
        """Return whether an action succeeded. A failure is recorded rather than raised."""
        try:
            action()
        except (CounterError, OSError, RuntimeError) as error:
            logging.error("failed: %s %r", getattr(error, "type", ""), error)
            self.failures.append(error)
            return False
        return True

    def _settle(self, write: Callable[..., object], *arguments: Any, **options: Any) -> None:
        """Repeat a write until its outcome is known. Raises only if it changed nothing."""
        try:
            write(*arguments, **options)
        except NotSafeYet as error:
            self.failures.append(error)
        except MayHaveCounted as error:
            self.failures.append(error)
            options["key"] = error.key
            while not self.attempt(lambda: write(*arguments, **options)):
                time.sleep(1)

    def _add(self, name: str, amount: int = 1, **options: Any) -> None:
        self._settle(self._counters.increment, name, amount, **options)
        self.expected[name] += amount

    def _place_orders(self) -> None:
        with self.kill_lock:
            for _ in range(self._orders_per_second):
                self._add("orders")

    def _view_pages(self) -> None:
        for page in random.choices(PAGES, cum_weights=CUMULATIVE_WEIGHTS, k=VIEWS_PER_SECOND):
            self.views.add(page)
            self.expected[page] += 1

    def _meter(self) -> None:
        """Record usage as if a job queue had delivered it ten minutes late, and twice."""
        name = f"tokens/{random.randrange(100)}@1mo"
        options = {"at": time.time() - 600, "key": uuid.uuid4().hex, "acks": 2}
        self._add(name, 50, **options)
        self._billed += 50
        self._counters.increment(name, 50, **options)
        if random.randrange(REPORT_INTERVAL_S) == 0:
            self._report()

    def _report(self) -> None:
        """Rank the pages, and check that a sum and an export both match the usage so far."""
        self._counters.top("views/", last=7)
        total = self._counters.sum("tokens/", last=2, fresh="active").total
        rows = self._counters.rows("tokens/", fresh="active")
        exported = sum(count for _, _, count in rows)
        is_right = total == exported == self._billed
        self.reports["right" if is_right else "wrong"] += 1
        if not is_right:
            logging.error("reports show %d and %d, not %d", total, exported, self._billed)

    def _limit_rate(self) -> None:
        name = f"limits:{random.getrandbits(64):x}@1m"  # a visitor who never returns
        for _ in range(5):
            with contextlib.suppress(OutOfBounds):
                self._counters.increment(name, max=3)

    def _receive_webhooks(self) -> None:
        """Count events that arrive twice, under keys that last a minute."""
        for _ in range(WEBHOOKS_PER_SECOND):
            options = {"key": uuid.uuid4().hex, "key_ttl": 60, "acks": 2}
            self._add("webhooks", **options)
            self._counters.increment("webhooks", **options)

    def _replace_cart(self) -> None:
        """Fill one counter, and delete another that is old enough to have reached every node."""
        new, old = f"carts/{self.deletions + CART_LIFETIME}@1h", f"carts/{self.deletions}@1h"
        self._add(new, 3, acks=2)
        with self.kill_lock:
            self._settle(self._counters.delete, old)
        self.expected[old] = 0
        self.deletions += 1


def inject_faults(
    nodes: list[Server], workload: Workload, interval_s: float, stopped: threading.Event
) -> Counter[str]:
    """Alternate rolling restarts and kills until `stopped`, and return how many of each."""

    def restart(node: Server) -> None:
        while not workload.attempt(node.start) and not stopped.wait(1):
            pass
        workload.attempt(lambda: synchronize(nodes))

    faults: Counter[str] = Counter()
    while not stopped.wait(interval_s):
        # After its first restart, node 1 is spared so that a leak has time to show.
        victims = nodes[1:] if faults else nodes
        if faults.total() % 2 == 0:
            for node in victims:
                node.stop(signal.SIGTERM)
                restart(node)
            faults["rolling restarts"] += 1
        else:
            node = victims[faults["kills"] % len(victims)]
            with workload.kill_lock:
                if not workload.attempt(lambda: synchronize(nodes)):
                    continue
                node.stop(signal.SIGKILL)
            stopped.wait(5)
            restart(node)
            faults["kills"] += 1
    return faults


@dataclass(frozen=True)
class Sample:
    """One node's state at one moment. `orders` is the cluster's running total."""

    minute: float
    node: int
    memory_mb: float
    file_mb: float
    records: float
    writers: float
    orders: int


def take_samples(nodes: list[Server], folder: Path, minute: float, orders: int) -> Iterator[Sample]:
    """Yield a sample for each node that is up."""
    for number, node in enumerate(nodes, start=1):
        with contextlib.suppress(OSError, KeyError):
            metrics = node.metrics()
            memory_mb = node.resident_bytes() / 1e6
            file_mb = sum(path.stat().st_size for path in folder.glob(f"node{number}.db*")) / 1e6
            records = metrics["counter_idempotency_keys"]
            writers = metrics["counter_replicas"]
            yield Sample(minute, number, memory_mb, file_mb, records, writers, orders)


def monitor(
    nodes: list[Server],
    workload: Workload,
    folder: Path,
    minutes: float,
    stopped: threading.Event,
) -> list[Sample]:
    """Record samples and display progress until the time is up or `stopped` is set."""
    samples: list[Sample] = []
    started_at = time.monotonic()
    bar_format = "{l_bar}{bar}| {elapsed}<{remaining}{postfix}"
    with (
        open(folder / "samples.csv", "w", buffering=1, newline="") as file,
        tqdm(total=minutes, bar_format=bar_format) as progress,
    ):
        writer = csv.writer(file)
        writer.writerow(field.name for field in fields(Sample))
        while progress.n < minutes and not stopped.wait(SAMPLE_INTERVAL_S):
            minute = round((time.monotonic() - started_at) / 60, 3)
            latest = list(take_samples(nodes, folder, minute, workload.expected["orders"]))
            writer.writerows(map(astuple, latest))
            samples += latest
            memory = "/".join(f"{sample.memory_mb:.0f}" for sample in latest)
            progress.n = min(minute, minutes)
            progress.set_postfix_str(f"{memory} MB, {len(workload.failures)} failures")
    return samples


def count_mismatches(node: Server, expected: Counter[str]) -> int:
    """Return the number of counters whose total at this node differs from the expected one."""
    actual: Counter[str] = Counter()
    with Counters(node.url, timeout=30, deadline=120) as counters:
        for name, _, count in counters.rows():  # the run may have spanned several windows
            actual[name] += count
    wrong = [name for name in expected if actual[name] != expected[name]]
    for name in wrong:
        logging.error("%s: %s is %d, not %d", node.url, name, actual[name], expected[name])
    return len(wrong)


def check_memory(samples: list[Sample], minutes: float) -> bool:
    """Compare the last 20 minutes with minutes 20 to 40. Return whether memory stayed flat."""
    if minutes < 60:
        print("Memory: not judged in runs under 60 minutes")
        return True
    growths = []
    for node, series in group_by_node(samples).items():
        early = mean(sample.memory_mb for sample in series if 20 <= sample.minute <= 40)
        late = mean(sample.memory_mb for sample in series if sample.minute >= minutes - 20)
        growths.append(late / early - 1)
        print(
            f"Memory of node {node}: {early:.1f} MB in minutes 20-40,"
            f" {late:.1f} MB in the last 20 ({growths[-1]:+.1%})"
        )
    is_flat = max(growths) <= MAX_MEMORY_GROWTH
    print(f"Memory: {'FLAT' if is_flat else 'GROWING'} (the limit is {MAX_MEMORY_GROWTH:+.0%})")
    return is_flat


def group_by_node(samples: list[Sample]) -> dict[int, list[Sample]]:
    nodes = sorted({sample.node for sample in samples})
    return {node: [sample for sample in samples if sample.node == node] for node in nodes}


def plot(samples: list[Sample], path: Path) -> None:
    """Draw memory, file size, idempotency records and throughput over time."""
    figure = Figure(figsize=(10, 6), layout="constrained")
    memory, files, records, throughput = figure.subplots(2, 2, sharex=True).flat
    for node, series in group_by_node(samples).items():
        minutes = [sample.minute for sample in series]
        memory.plot(minutes, [sample.memory_mb for sample in series], label=f"node {node}")
        files.plot(minutes, [sample.file_mb for sample in series])
        records.plot(minutes, [sample.records for sample in series])
    orders = {sample.minute: sample.orders for sample in samples}
    rates = [
        (orders[end] - orders[start]) / (end - start) / 60
        for start, end in itertools.pairwise(orders)
    ]
    throughput.plot(list(orders)[1:], rates, color="black")
    memory.set(title="Resident memory (MB)")
    files.set(title="Data file (MB)")
    records.set(title="Idempotency records", xlabel="minutes")
    throughput.set(title="Exactly-once calls per second (paced)", xlabel="minutes")
    memory.legend(frameon=False)
    for axes in figure.axes:
        axes.set_ylim(0, axes.get_ylim()[1] * 1.1)
        axes.spines[["top", "right"]].set_visible(False)
    figure.savefig(path, dpi=110)


def soak(nodes: list[Server], folder: Path, minutes: float, rate: int) -> bool:
    """Run the workload and the faults, print a report, and return whether all checks passed."""
    rejections = CapacityRejections()
    handlers = [logging.FileHandler(folder / "client.log"), rejections]
    logging.basicConfig(format="%(asctime)s %(message)s", handlers=handlers)
    workload = Workload(nodes, rate)
    stopped = threading.Event()
    interval_s = min(FAULT_INTERVAL_S, minutes * 60 / 4)
    with ThreadPoolExecutor(len(workload.recipes) + 1) as pool:
        faults = pool.submit(inject_faults, nodes, workload, interval_s, stopped)
        tasks = [
            faults,
            *(pool.submit(workload.repeat, recipe, stopped) for recipe in workload.recipes),
        ]
        for task in tasks:
            task.add_done_callback(lambda _: stopped.set())  # an exception ends the run
        try:
            samples = monitor(nodes, workload, folder, minutes, stopped)
        finally:
            stopped.set()
    plot(samples, folder / "soak.png")
    for task in tasks:
        task.result()
    flushed = workload.views.flush(timeout=120)
    workload.attempt(lambda: synchronize(nodes))
    mismatches = sum(count_mismatches(node, workload.expected) for node in nodes)

    last = samples[-1]
    print(f"Exactly-once calls: {last.orders:,} ({last.orders / last.minute / 60:.0f}/s)")
    print(f"Buffered views: {sum(workload.expected[page] for page in PAGES):,}")
    print(f"Keys with a TTL of a minute: {workload.expected['webhooks']:,}")
    print(f"Most keys on a node at once: {max(sample.records for sample in samples):,.0f}")
    print(f"Deletions: {workload.deletions:,}")
    print("Faults:", ", ".join(f"{count} {kind}" for kind, count in faults.result().items()))
    max_writers = len(nodes) + faults.result()["kills"]
    print(f"Writers: {last.writers:.0f}, of at most {max_writers} (one per node and per kill)")
    print(f"Failed calls and restarts: {len(workload.failures)}")
    print(f"Capacity rejections: {rejections.total}")
    print(f"Wrong reports: {workload.reports['wrong']} of {workload.reports.total():,}")
    print(f"Wrong counts: {mismatches} of {len(workload.expected) * len(nodes):,}")
    is_exact = flushed and not mismatches and not workload.reports["wrong"]
    print("Counts:", "EXACT" if is_exact else "WRONG")
    is_flat = check_memory(samples, last.minute) and last.writers <= max_writers
    return is_exact and is_flat and not workload.failures and not rejections.total


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--minutes", type=float, default=70, help="duration (default: 70)")
    parser.add_argument("--rate", type=int, default=100, help="orders per second (default: 100)")
    parser.add_argument("--output", type=Path, help="an empty folder (default: a temporary one)")
    options = parser.parse_args()
    folder = (options.output or Path(tempfile.mkdtemp(prefix="soak-"))).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    if any(folder.iterdir()):
        parser.error(f"{folder} is not empty")
    print(f"Writing to {folder}", flush=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # unwind and stop the nodes
    with run_cluster(3, folder) as nodes:
        return 0 if soak(nodes, folder, options.minutes, options.rate) else 1


if __name__ == "__main__":
    sys.exit(main())
