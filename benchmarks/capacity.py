"""Does a user's jobs at the sizes that docs/operations.md promises, and checks every count.

    pip install -e '.[benchmarks]' ./client
    python benchmarks/capacity.py

Three nodes with data files hold a site with 10,000 pages and 400 days of views, and a meter with
10,000 customers and 13 months of usage. Keyed, durable and strict writes go on throughout, and all
clients have their default timeouts. The table gives each job's time, how often the job had to turn
to another node, and the longest wait of each kind of write meanwhile.

This takes about 7 minutes and 4 GB of memory. The exit status is 1 if a job fails or a count is
wrong.
"""

import argparse
import csv
import hashlib
import io
import itertools
import logging
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

from counter_client import CounterError, Counters, Meter, OutOfBounds, Refused
from data_files import Counts, write_data_file
from loads import write
from processes import ROOT, TIMEOUT_S, Server, run_cluster, synchronize, wait_until
from tabulate import tabulate

NODES = 3
OPTIONS = ["--max-windows", "20000000"]  # The default is too small for views at three nodes.
DAYS = 400
MONTHS = 13
MODELS = ("small", "medium", "large")
MAX_USERS = 5  # of one customer
WEEK = 7  # days
YEAR = 365
REPEATS = 10  # Only some reports set off a garbage collection, so one try would prove little.
SEATS = 5
WRITE_PAUSE_S = 0.05
DAY_S = 86_400


class WrongCount(Exception):
    """The nodes disagree with the tally."""


def require_equal(actual: object, expected: object) -> None:
    if actual != expected:
        raise WrongCount(f"expected {expected!r:.200}, but got {actual!r:.200}")


class History:
    """What has been counted before the run. Each node has added an equal share of every count."""

    def __init__(self, size: int) -> None:
        digests = [hashlib.sha256(b"%d" % number).hexdigest() for number in range(size)]
        # The values are the daily views of each page, and the monthly usage of each model.
        self.pages = {f"views/posts/{d[:20]}@1d": NODES * n for n, d in enumerate(digests, 1)}
        self.customers = {f"cus_{d[:14]}": NODES * n for n, d in enumerate(digests, 1)}

        now = datetime.now(UTC)
        self.last_month = f"{now.replace(day=1) - timedelta(days=1):%Y-%m}"
        self._today = int(now.timestamp() // DAY_S)
        self._this_month = (now.year - 1970) * 12 + now.month - 1

    def save(self, path: Path) -> None:
        """Write the views, usage and credit to a data file."""
        write_data_file(path, [*self.list_views(), *self.list_usage()], writers=NODES)

    def list_views(self) -> Iterator[Counts]:
        days = range(self._today - DAYS + 1, self._today + 1)
        for page, views in self.pages.items():
            yield page, days, views

    def list_usage(self) -> Iterator[Counts]:
        months = range(self._this_month - MONTHS + 1, self._this_month + 1)
        for customer, usage in self.customers.items():
            for model in MODELS:
                yield f"tokens/{customer}/{model}@1mo", months, usage
            yield f"meters/{customer}/tokens@1mo", months, usage * len(MODELS)
            yield f"credit/{customer}/balance", range(1), usage

    def send_users(self, node: Server) -> None:
        """Count last month's active users."""
        for user in range(MAX_USERS):
            members = {
                f"users/{customer}/tokens@1mo:unique": f"user-{user}"
                for customer, users in self.active_users().items()
                if user < users
            }
            write(node, members, at=self.last_month)

    def views(self, last: int) -> dict[str, int]:
        """Return each page's views in the last days. The run may have gone past midnight."""
        days_without_views = int(time.time() // DAY_S) - self._today
        return {page: views * (last - days_without_views) for page, views in self.pages.items()}

    def invoice(self) -> dict[tuple[str, str], int]:
        return {
            (customer, model): usage
            for customer, usage in self.customers.items()
            for model in MODELS
        }

    def active_users(self) -> dict[str, int]:
        return {customer: 1 + usage % MAX_USERS for customer, usage in self.customers.items()}


def connect(nodes: list[Server]) -> Counters:
    return Counters([node.url for node in nodes])


def create_meter(counters: Counters) -> Meter:
    return Meter(counters, "tokens", dimensions=["model"])


class Traffic:
    """A thread for each kind of write, for the duration of a `with` block.

    Attributes:
        tally: The confirmed writes, by counter name. Each name is written by only one thread.
    """

    def __init__(self, nodes: list[Server]) -> None:
        self.tally: Counter[str] = Counter()
        self._counters = connect(nodes)
        self._meter = create_meter(self._counters)
        self._stopped = threading.Event()
        self._writes = {"Keyed": self._order, "Durable": self._record_usage, "Strict": self._sell}
        self._waits_s: dict[str, list[float]] = {kind: [] for kind in self._writes}
        self._pool = ThreadPoolExecutor(len(self._writes))

    def __enter__(self) -> Traffic:
        self._tasks = [self._pool.submit(self._repeat, *item) for item in self._writes.items()]
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        self._pool.shutdown()
        for task in self._tasks:
            task.result()  # This raises any error that has ended the task.

    def take_longest_waits(self) -> dict[str, float]:
        """Let the writes in flight finish, and return the longest waits since the last call."""
        seen = {kind: len(waits) for kind, waits in self._waits_s.items()}
        wait_until(lambda: all(len(self._waits_s[k]) > seen[k] for k in seen), "the writes")
        finished, self._waits_s = self._waits_s, {kind: [] for kind in seen}
        return {f"{kind} (s)": max(waits) for kind, waits in finished.items()}

    def _repeat(self, kind: str, send: Callable[[int, datetime], None]) -> None:
        for number in itertools.count():
            began_at = time.monotonic()
            self._deliver(partial(send, number, datetime.now(UTC)))
            self._waits_s[kind].append(time.monotonic() - began_at)
            if self._stopped.wait(WRITE_PAUSE_S):
                return

    def _deliver(self, send: Callable[[], None]) -> None:
        """Repeat a write until its outcome is known, as a queue would."""
        while True:
            try:
                return send()
            except CounterError as error:
                if isinstance(error, Refused) or self._stopped.is_set():
                    raise

    def _order(self, number: int, _now: datetime) -> None:
        self._counters.increment("orders", key=f"order-{number}", acks=2)
        self.tally["orders"] += 1

    def _record_usage(self, number: int, now: datetime) -> None:
        self._meter.record(number, "live", 1, time=now, dimensions={"model": "small"})
        self.tally["tokens/live/small@1mo"] += 1

    def _sell(self, number: int, _now: datetime) -> None:
        show = f"seats/{number // (2 * SEATS)}"  # Half of the buyers come too late.
        try:
            self._counters.increment(show, max=SEATS, strict=True, key=f"seat-{number}")
            self.tally[show] += 1
        except OutOfBounds:
            require_equal(self.tally[show], SEATS)
        if self.tally[show] > SEATS:
            raise WrongCount(f"{show} is oversold")


class Failovers(logging.Handler):
    """Counts how often a job's client has given up on a node. Jobs run in the main thread."""

    total = 0

    def emit(self, record: logging.LogRecord) -> None:
        if record.threadName == "MainThread" and record.msg.startswith("node failed"):
            self.total += 1


class Jobs:
    """Runs jobs under traffic, and keeps a row of the table for each."""

    def __init__(self, nodes: list[Server], traffic: Traffic) -> None:
        self.rows: list[dict[str, object]] = []
        self._nodes = nodes
        self._traffic = traffic
        self._failovers = Failovers()
        logging.getLogger("counter_client").addHandler(self._failovers)

    def run(
        self,
        label: str,
        job: Callable[[Counters], Any],
        check: Callable[[Any], None] = lambda _result: None,
        repeats: int = 1,
    ) -> None:
        """Time a job, and then check its results. A repeated job gets its longest time.

        Each run gets a new client, as a command would, so that it starts at the first node.
        """
        self._traffic.take_longest_waits()
        self._failovers.total = 0
        results, durations, errors = [], [], []
        for _ in range(repeats):
            began_at = time.monotonic()
            try:
                with connect(self._nodes) as counters:
                    results.append(job(counters))
            except (CounterError, OSError, subprocess.SubprocessError) as error:
                errors.append(error)
            durations.append(time.monotonic() - began_at)

        row = {
            "Job": label if repeats == 1 else f"{label}, slowest of {repeats}",
            "Time (s)": max(durations),
            "Failovers": self._failovers.total,
            **self._traffic.take_longest_waits(),
        }
        try:
            for result in results:
                check(result)
        except (CounterError, WrongCount) as error:
            errors.append(error)
        self.rows.append(row | {"Result": "FAILED" if errors else "ok"})
        print(f"{label}: {max(durations):.1f} s", *errors, sep="\n    ", flush=True)


# The jobs


def run_invoices(jobs: Jobs, history: History) -> None:
    jobs.run(
        "Invoice",
        lambda counters: create_meter(counters).usage(at=history.last_month),
        lambda usage: require_equal(usage, history.invoice()),
    )
    jobs.run(
        "Active users",
        lambda counters: create_meter(counters).active_users(at=history.last_month),
        lambda users: require_equal(users, history.active_users()),
    )


def run_reports(jobs: Jobs, history: History, period: str, days: int) -> None:
    jobs.run(
        f"Top ten of {period}",
        lambda counters: counters.top("views/", last=days),
        lambda top: require_equal(top, Counter(history.views(days)).most_common(10)),
        repeats=REPEATS,
    )
    run_sums(jobs, history, period, days)
    jobs.run(
        f"Export of {period}",
        lambda counters: counters.export("views/", last=days),
        lambda text: require_equal(add_up_by_name(text), history.views(days)),
    )


def run_sums(jobs: Jobs, history: History, period: str, days: int) -> None:
    jobs.run(
        f"Sum of {period}",
        lambda counters: counters.sum("views/", last=days).total,
        lambda total: require_equal(total, sum(history.views(days).values())),
        repeats=REPEATS,
    )


def add_up_by_name(export: str) -> Counter[str]:
    totals: Counter[str] = Counter()
    for row in csv.DictReader(io.StringIO(export)):
        totals[row["name"]] += int(row["count"])
    return totals


def run_operations(jobs: Jobs, nodes: list[Server], folder: Path, history: History) -> None:
    jobs.run("Erase a customer", lambda counters: erase_customer(counters, folder, history))
    jobs.run("Backup", lambda _: back_up(folder))
    jobs.run("Rolling restart", lambda _: restart_in_turn(nodes))
    jobs.run("Replace a crashed node", lambda _: replace_first_node(nodes, folder))
    run_sums(jobs, history, "a year at the new node", YEAR)


def erase_customer(counters: Counters, folder: Path, history: History) -> None:
    """Erase a customer, and wait until no data file has the name any more."""
    customer, _usage = history.customers.popitem()
    create_meter(counters).erase_customer(customer)

    def is_erased() -> bool:
        time.sleep(1)  # Searching the files without a break would take a core from the nodes.
        return all(customer.encode() not in path.read_bytes() for path in folder.glob("node*.db"))

    wait_until(is_erased, "the erasure")


def back_up(folder: Path) -> None:
    options = ["backup", folder / "backup.db", "--data", folder / "node1.db"]
    command = [sys.executable, ROOT / "counter_server.py", *options]
    subprocess.run(command, check=True, timeout=TIMEOUT_S)


def restart_in_turn(nodes: list[Server]) -> None:
    for node in nodes:
        if status := node.stop(signal.SIGTERM):
            raise ChildProcessError(f"{node.url} has exited with status {status}")
        start_until_ready(node)


def replace_first_node(nodes: list[Server], folder: Path) -> None:
    """Kill the node that the clients use, and start another at its address with an empty disk."""
    nodes[0].stop(signal.SIGKILL)
    for path in folder.glob("node1.db*"):
        path.unlink()
    start_until_ready(nodes[0])


def start_until_ready(node: Server) -> None:
    node.start()
    wait_until(lambda: node.get("/readyz").ok, f"{node.url} to be ready")


# The final check


def check_history(node: Server, history: History) -> None:
    counters = connect([node])
    meter = create_meter(counters)
    balances = {f"credit/{name}/balance": credit for name, credit in history.customers.items()}
    require_equal(dict(counters.counts("views/", last=YEAR)), history.views(YEAR))
    require_equal(dict(counters.counts("credit/cus_")), balances)
    require_equal(meter.usage(at=history.last_month), history.invoice())
    require_equal(meter.active_users(at=history.last_month), history.active_users())


def check_traffic(node: Server, tally: Counter[str]) -> None:
    counts: Counter[str] = Counter()
    for prefix in "orders", "tokens/live/", "seats/":
        for name, _start, count in connect([node]).rows(prefix, fresh=True):
            counts[name] += count
    require_equal(counts, tally)


def check_backup(folder: Path, history: History) -> None:
    restored = folder / "restored"
    restored.mkdir()
    (folder / "backup.db").rename(restored / "node1.db")
    with run_cluster(1, restored, options=OPTIONS) as [node]:
        check_history(node, history)


def run(folder: Path, size: int) -> bool:
    """Do all jobs, print the table, and return whether they succeeded. Raises WrongCount."""
    history = History(size)
    history.save(folder / "history.db")
    for number in range(1, NODES + 1):
        shutil.copy(folder / "history.db", folder / f"node{number}.db")

    with run_cluster(NODES, folder, options=OPTIONS) as nodes:
        history.send_users(nodes[0])
        with Traffic(nodes) as traffic:
            jobs = Jobs(nodes, traffic)
            jobs.run("Only the traffic", lambda _: time.sleep(5))
            run_invoices(jobs, history)
            run_reports(jobs, history, "a week", WEEK)
            run_reports(jobs, history, "a year", YEAR)
            run_operations(jobs, nodes, folder, history)
        print(tabulate(jobs.rows, headers="keys", tablefmt="pipe", floatfmt=".2f"))
        print("Memory (MB):", *(node.resident_bytes() // 10**6 for node in nodes))
        print("Data file (MB):", (folder / "node1.db").stat().st_size // 10**6)

        synchronize(nodes)
        for node in nodes:
            check_history(node, history)
            check_traffic(node, traffic.tally)
    check_backup(folder, history)
    print(f"The history and {traffic.tally.total():,} new writes are exact at every node.")
    return all(row["Result"] == "ok" for row in jobs.rows)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--size", type=int, default=10_000, help="pages, and also customers")
    size = parser.parse_args().size
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # unwind and stop the nodes

    # /tmp is often held in memory, where fsync costs nothing.
    folder = Path(tempfile.mkdtemp(prefix="capacity-", dir="/var/tmp"))
    print(f"The logs and data files are in {folder}, which is kept after a failure.", flush=True)
    if not run(folder, size):
        return 1
    shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    sys.exit(main())
