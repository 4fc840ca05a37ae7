"""Jobs that save a node's counters, or bring them back from a file or a peer."""

import signal
import time

from counter_client import Row
from processes import synchronize

from . import data
from .interfaces import Http, ServerCommand, parse_export
from .trial import Trial, check, job

PREFIX = "downloads/"
SIZES = {ServerCommand: 3000}
SLOW_INCREMENTS = 86  # At ten a second, these take a ten-thousandth of a day.


@job({Http: 1000}, "counters")
def slow_traffic(trial: Trial) -> None:
    """86 increments at ten a second. Each MB that they write to disk stands for 10 GB a day."""
    caller, rows = trial.start_with(data.one_day, data_files=True)
    wait_until_saved(trial)
    traffic = [(name, 1) for name, _, _ in data.popular(rows, SLOW_INCREMENTS)]

    def increment(name: str, amount: int) -> None:
        caller.increment(name, amount)
        time.sleep(0.1)

    trial.measure_each(increment, traffic)
    trial.nodes[0].stop(signal.SIGTERM)
    start_node(trial)
    expected = data.totals([*data.recent_totals(rows, 1).items(), *traffic])
    check(trial.http().counts("views/"), expected)


@job(SIZES, "counters")
def backup(trial: Trial) -> None:
    """A backup of a running node."""
    caller, rows = start_with_data_file(trial)
    trial.measure(lambda: caller.run("backup", "backup.db"))
    check(parse_export(caller.run("export", "backup.db", PREFIX)), sorted(rows))


@job(SIZES, "counters")
def export_backup(trial: Trial) -> None:
    """A CSV export of a backup."""
    caller, rows = start_with_data_file(trial)
    caller.run("backup", "backup.db")
    caller.node.stop(signal.SIGTERM)
    text = trial.measure(lambda: caller.run("export", "backup.db", PREFIX))
    check(parse_export(text), sorted(rows))


@job(SIZES, "counters")
def restore(trial: Trial) -> None:
    """A restore over the data file of a stopped node, which has changed since the backup."""
    caller, rows = start_with_data_file(trial)
    caller.run("backup", "backup.db")
    trial.http().increment(f"{PREFIX}mistake@1d", 1)
    caller.node.stop(signal.SIGTERM)
    trial.measure(lambda: caller.run("restore", "backup.db"))
    start_node(trial)
    check_rows(trial, rows)


@job(SIZES, "counters")
def restart(trial: Trial) -> None:
    """A graceful stop, and a start from the data file."""
    caller, rows = start_with_data_file(trial)

    def stop_and_start() -> None:
        check(caller.node.stop(signal.SIGTERM), 0)
        start_node(trial)

    trial.measure(stop_and_start)
    check_rows(trial, rows)


@job(SIZES, "counters")
def catch_up(trial: Trial) -> None:
    """A start of an empty node, which fetches all counters from its peer."""
    trial.start(nodes=2).node.stop(signal.SIGTERM)
    rows = data.downloads(trial.size)
    trial.http(node=1).load(rows)
    trial.measure(lambda: start_node(trial))
    check_rows(trial, rows)


def start_with_data_file(trial: Trial) -> tuple[ServerCommand, list[Row]]:
    caller, rows = trial.start_with(data.downloads, data_files=True)
    wait_until_saved(trial)
    return caller, rows


def wait_until_saved(trial: Trial) -> None:
    """Wait until the earlier writes are in the data file, so that saving them is not measured."""
    trial.http().increment("saved", 1, durable=True, timeout=60)


def start_node(trial: Trial) -> None:
    """Start the first node again, and wait until it has all counters."""
    trial.nodes[0].start()
    synchronize(trial.nodes)


def check_rows(trial: Trial, rows: list[Row]) -> None:
    check(parse_export(trial.http().export(PREFIX)), sorted(rows))
