"""`counter delete`, which erases one counter or many.

With --empty, a counter has to pass two tests. A fresh read shows that it is 0 with the writes of
every node. But an increment may arrive after that read, so the node that deletes the counter tests
it again, under the same lock as the deletion.
"""

from collections.abc import Callable
from functools import partial
from itertools import groupby
from operator import attrgetter

import click

from ..client import Counters
from ..errors import CounterError, Refused
from ..problems import Problem
from ..values import AnyRow, Row, batches
from .base import complete_name, strict_option
from .bulk.client import BatchResult, BulkClient
from .bulk.runner import BulkCommand, Runner, Wording
from .failures import Stop
from .output import excerpt, print_lines, print_write_result, show_progress, warn
from .windows import respell_window

# A node holds its store's lock for a whole batch, and each counter may have years of windows.
DELETIONS_PER_BATCH = 100
MAX_NAMES_SHOWN = 10


@click.command(cls=BulkCommand, wording=Wording("delete", "Deleting", "deleted", "counters"))
@click.argument("name", required=False, shell_complete=complete_name)
@click.option("--prefix", default="", help="Delete all counters with this prefix.")
@click.option("--match", metavar="PATTERN", help="Delete all counters like 'views/*/casino*'.")
@click.option("--empty", is_flag=True, help="Spare any counter that has counts.")
@click.option("--dry-run", is_flag=True, help="With --prefix or --match: only list the counters.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@strict_option
def delete(
    *,
    runner: Runner,
    name: str | None,
    prefix: str,
    match: str | None,
    empty: bool,
    dry_run: bool,
    yes: bool,
    strict: bool,
) -> None:
    """Erase counters with all their windows.

    In a PATTERN, * stands for the rest of a segment or, at the end, for the rest of the name.
    """
    # An empty prefix or a lone * would match every counter, and usually means an unset variable.
    selectors = [selector for selector in (name, prefix, match) if selector]
    if len(selectors) != 1:
        raise click.UsageError("give exactly one of NAME, --prefix and --match, and no empty value")
    if match == "*":
        raise click.UsageError("--match '*' would delete every counter; give a narrower pattern")
    if name and dry_run:
        raise click.UsageError("--dry-run needs --prefix or --match instead of NAME")

    refuse_pattern(runner, name or prefix, is_name=bool(name), dry_run=dry_run)
    if name:
        delete_name(runner, name, only_empty=empty, strict=strict)
        return

    names, spared = find_counters(runner.counters, prefix, match, only_empty=empty)
    if dry_run:
        print_lines(names)
        click.echo(f"counters to delete: {len(names):,}")
        return
    if names and not yes:
        question = f"Delete {len(names):,} counters, from {names[0]} to {names[-1]}?"
        click.confirm(question, abort=True, err=True)

    counted_meanwhile = []
    if empty:
        counted_meanwhile = delete_if_empty(runner, names, strict=strict)
    else:
        send = partial(runner.counters.send_batch, mode="delete", strict=strict)
        runner.write(split_names(names), send)
    runner.confirm()
    warn_of_spared(counted_meanwhile + spared)
    print_write_result(f"counters deleted: {len(names) - len(counted_meanwhile):,}")


def delete_name(runner: Runner, name: str, *, only_empty: bool, strict: bool) -> None:
    spared = []
    if not only_empty:
        runner.write([[name]], lambda _batch: runner.counters.delete(name, strict=strict))
    elif has_counts(runner.counters, name):
        spared = [name]
    else:
        spared = delete_if_empty(runner, [name], strict=strict)
    runner.confirm()
    warn_of_spared(spared)


def has_counts(counters: Counters, name: str) -> bool:
    """Return whether any window of a counter is not 0, with the writes of every node."""
    if "@" in name:
        return any(count for _start, count in counters.windows(name, fresh=True))
    count = counters.count(name, fresh=True)
    if count.hint:
        warn(count.hint)
    return count != 0


def find_counters(
    counters: Counters, prefix: str, match: str | None, *, only_empty: bool
) -> tuple[list[str], list[str]]:
    """Return the names of the counters to delete, and of those that `only_empty` spares."""
    with show_progress("Finding the counters"):
        if not only_empty:
            listing = counters.counts(prefix, match=match, fresh="active")
            return [name for name, _count in listing], []

        empty, spared = [], []
        rows = counters.rows(prefix, match=match, fresh=True)
        for name, windows in groupby(rows, attrgetter("name")):
            if any(window.amount for window in windows):
                spared.append(name)
            else:
                empty.append(name)
        return empty, spared


def delete_if_empty(runner: Runner, names: list[str], *, strict: bool) -> list[str]:
    """Erase those of some counters that the node finds empty, and return the other names."""
    check = partial(runner.counters.check_batch, mode="delete-empty")
    send = partial(runner.counters.send_batch, mode="delete-empty", lenient=True, strict=strict)
    row_batches = split_names(names)
    spared: list[str] = []
    # A lenient batch also skips the names that the token may not write, so look for those first.
    runner.check(row_batches, lambda batch: list_spared(check, batch))
    runner.write(row_batches, lambda batch: spared.extend(list_spared(send, batch)))
    return spared


def list_spared(send: Callable[[list[AnyRow]], BatchResult], batch: list[AnyRow]) -> list[str]:
    """Send a batch, and return the names that have counts. Any other rejection raises `Refused`."""
    rejected = send(batch).rejected
    for row, reason in rejected:
        # A retry gets KEY_REUSED for a counter that its first attempt spared, if that is 0 again.
        if reason.type not in (Problem.OUT_OF_BOUNDS, Problem.KEY_REUSED):
            raise Refused(f"{excerpt(row.name)}: {excerpt(reason)}")
    return [row.name for row, _reason in rejected]


def split_names(names: list[str]) -> list[list[AnyRow]]:
    return list(batches((Row(name, None, 0) for name in names), DELETIONS_PER_BATCH))


def warn_of_spared(names: list[str]) -> None:
    for name in names[:MAX_NAMES_SHOWN]:
        warn(f"spared, since it has counts: {excerpt(name)}")
    if len(names) > MAX_NAMES_SHOWN:
        warn(f"counters spared in all: {len(names):,}")


def refuse_pattern(runner: Runner, text: str, *, is_name: bool, dry_run: bool) -> None:
    """Warn if a name or prefix looks like a pattern, and stop if it can only be meant as one."""
    if "*" in text or (is_name and text.endswith("/")):
        warn(f"{excerpt(text)} is taken literally; to try a pattern, use --match with --dry-run")
    if "*" in text and is_meant_as_pattern(runner.counters, text, is_name=is_name):
        lines = [f"no counter has this {'name' if is_name else 'prefix'}"]
        if not dry_run:  # This may be the rerun of a deletion that has stopped before its barrier.
            runner.confirm()
            lines.append("if an earlier run has deleted such counters, that deletion is complete")
        raise Stop(*lines)


def is_meant_as_pattern(counters: BulkClient, text: str, *, is_name: bool) -> bool:
    """Return whether a name or prefix selects no counter, but would select some as a pattern."""
    name = respell_window(text)
    try:
        counters.read_node_status()  # This passes a hung node sooner than a listing would.
        for fresh in False, "active":  # Only a fresh read waits for a peer that has just failed.
            listing = counters.counts(text, fresh=fresh)
            if any(found == name or not is_name for found, _count in listing):
                return False
        return any(counters.counts(match=text, fresh="active"))
    except CounterError:  # Deleting by name needs neither a peer nor the right to list counters.
        return False
