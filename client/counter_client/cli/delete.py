"""`counter delete`, which erases one counter or many."""

from functools import partial
from itertools import groupby
from operator import attrgetter

import click

from ..client import Counters
from ..errors import CounterError
from ..values import Row, batches
from .base import complete_name, main, strict_option
from .bulk.client import BulkClient
from .bulk.runner import BulkCommand, Runner, Wording
from .output import Stop, excerpt, print_lines, print_write_result, show_progress, warn
from .windows import respell_window

# A node holds its store's lock for a whole batch, and each counter may have years of windows.
DELETIONS_PER_BATCH = 100


@main.command(cls=BulkCommand, wording=Wording("delete", "Deleting", "deleted", "counters"))
@click.argument("name", required=False, shell_complete=complete_name)
@click.option("--prefix", default="", help="Delete all counters with this prefix.")
@click.option("--match", metavar="PATTERN", help="Delete all counters like 'views/*/casino*'.")
@click.option(
    "--empty", is_flag=True, help="With --prefix or --match: only counters without counts."
)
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
    if name and (dry_run or empty):
        raise click.UsageError("--dry-run and --empty need --prefix or --match instead of NAME")

    counters = runner.counters
    literal = name or prefix
    if "*" in literal or (name and name.endswith("/")):
        warn(f"{excerpt(literal)} is taken literally; to try a pattern, use --match with --dry-run")
    if "*" in literal and is_meant_as_pattern(counters, literal, is_name=bool(name)):
        lines = [f"no counter has this {'name' if name else 'prefix'}"]
        if not dry_run:  # This may be the rerun of a deletion that has stopped before its barrier.
            runner.confirm()
            lines.append("if an earlier run has deleted such counters, that deletion is complete")
        raise Stop(*lines)

    if name:
        runner.write([[name]], lambda _batch: counters.delete(name, strict=strict))
        runner.confirm()
        return

    names = find_counters(counters, prefix, match, only_empty=empty)
    if dry_run:
        print_lines(names)
        click.echo(f"counters to delete: {len(names):,}")
        return
    if names and not yes:
        question = f"Delete {len(names):,} counters, from {names[0]} to {names[-1]}?"
        click.confirm(question, abort=True, err=True)
        if empty:  # Some may have been counted while the question was waiting.
            names = sorted({*names} & {*find_counters(counters, prefix, match, only_empty=True)})

    row_batches = list(batches((Row(each, None, 0) for each in names), DELETIONS_PER_BATCH))
    runner.write(row_batches, partial(counters.send_batch, mode="delete", strict=strict))
    runner.confirm()
    print_write_result(f"counters deleted: {len(names):,}")


def find_counters(client: Counters, prefix: str, match: str | None, only_empty: bool) -> list[str]:
    with show_progress("Finding the counters"):
        if only_empty:  # Any window may have a count, and so may any node.
            windows = groupby(client.rows(prefix, match=match, fresh=True), attrgetter("name"))
            return [name for name, rows in windows if not any(row.amount for row in rows)]
        return [name for name, _count in client.counts(prefix, match=match, fresh="active")]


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
