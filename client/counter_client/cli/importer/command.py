"""`counter import`, which adds the rows of a CSV file to counters, or sets counters to them.

A file may need many requests, so an import is not atomic. To catch problems before it writes
anything, it works in five steps:

1. Read the whole file, and add up the rows that have the same name and start.
2. Fail if the import's key belongs to other rows or, without --add or --set, if a counter exists.
3. Send each batch as a dry run, to learn which rows the nodes would reject.
4. Write the batches in order.
5. Wait until the writes would survive a crash; see ../bulk.py.

An import does not record its progress, so the user finishes an interrupted one by running it again.
With --set, writing a row twice does no harm. Any other import has a key, by which the nodes
recognize the batches that they have already added; see key.py.
"""

from contextlib import AbstractContextManager
from typing import TextIO

import click

from ...keys import MAX_KEY_TTL_S, MIN_KEY_TTL_S
from ...problems import Problem
from ...values import Row, batches
from ..base import main
from ..bulk import BulkClient, BulkCommand, before_writing, confirm_writes
from ..csv_format.files import CSV_FILE, read_file
from ..csv_format.midnights import Midnights
from ..output import NOTHING_IMPORTED, advise_retry, show_progress, warn
from .checking import (
    fail_because_counters_exist,
    fail_if_midnights_move,
    find_existing_counters,
    find_rejections,
)
from .key import DEFAULT_TTL_S, bind_key, check_key, create_key
from .rejections import (
    HOW_TO_CORRECT,
    Rejections,
    fail_because_rows_are_rejected,
    warn_of_rejections,
)
from .set_windows import add_up_shared_windows, fail_if_a_window_is_partly_rejected, list_suspects
from .summary import Outcome, report
from .writing import add_batches, set_batches

RUN_AGAIN = "run the same command again"


@main.command("import", cls=BulkCommand)
@click.argument("file", type=CSV_FILE, default="-")
@click.option("--add", is_flag=True, help="Add to existing counters. This needs --key.")
@click.option("--key", metavar="NAME", help="A name for the data, such as usage-2027-01-03.")
@click.option(
    "--key-ttl",
    type=click.IntRange(int(MIN_KEY_TTL_S), MAX_KEY_TTL_S),
    metavar="S",
    help="Keep a new key for S seconds, instead of a week.",
)
@click.option("--set", "replace", is_flag=True, help="Replace the counts of the file's windows.")
@click.option("--skip-rejected", is_flag=True, help="Leave out the rows that nodes reject.")
@click.option("--dry-run", is_flag=True, help="Only check whether the nodes accept the rows.")
def import_(
    *,
    counters: BulkClient,
    file: TextIO,
    add: bool,
    key: str | None,
    key_ttl: int | None,
    replace: bool,
    skip_rejected: bool,
    dry_run: bool,
) -> None:
    """Load a CSV file with the columns name, start and count.

    Without a header, the rows are NAME,START,COUNT or NAME,COUNT. Every row is checked before any
    is written. If some of the counters exist, you must choose --add or --set. For a week, all runs
    with the same --key add their rows only once, so an interrupted import can be run again.
    """
    if add and replace:
        raise click.UsageError("--add and --set exclude each other; choose one")
    if add and not key:
        raise click.UsageError(
            "--add needs --key NAME, so that a second run adds nothing twice;"
            " name the data, as in --key usage-2027-01-03\n"
            "If an import has stopped, repeat its command unchanged, and it says how to finish."
        )
    if key is not None and not add:
        raise click.UsageError("--key needs --add")
    if key_ttl and replace:
        raise click.UsageError("--set has no key; remove --key-ttl")

    with before_importing(RUN_AGAIN):
        rows, midnights = read_rows(file)
    if replace:
        set_rows(counters, rows, skip_rejected=skip_rejected, dry_run=dry_run)
    else:
        ttl_s = key_ttl or DEFAULT_TTL_S
        add_rows(
            counters, rows, midnights, key, ttl_s, skip_rejected=skip_rejected, dry_run=dry_run
        )


def read_rows(file: TextIO) -> tuple[list[Row], Midnights]:
    """Return one row for each name and time, in the file's order, and how midnights were read."""
    table = read_file(file, NOTHING_IMPORTED)
    if table.unfinished_line:
        warn(HOW_TO_CORRECT)
    return table.take_rows(), table.midnights


def add_rows(
    counters: BulkClient,
    rows: list[Row],
    midnights: Midnights,
    key_name: str | None,
    ttl_s: int,
    *,
    skip_rejected: bool,
    dry_run: bool,
) -> None:
    """Import with --add and the --key `key_name` or, if that is None, with neither option."""
    is_first_load = key_name is None
    with before_importing(RUN_AGAIN), show_progress(f"Preparing {len(rows):,} rows"):
        # Every run must form the same batches, even if its file has the rows in another order.
        rows.sort(key=tuple)  # Python compares plain tuples much faster.
        row_batches = list(batches(rows))
        key = create_key(counters, key_name, ttl_s, row_batches)
        is_rerun = check_key(counters, key)

    rerun = f"run the same command with {key.options}" if is_first_load else RUN_AGAIN
    if is_first_load:
        # --add skips this lookup, so advise it only for an import that has passed the lookup once.
        with before_importing(rerun if is_rerun else RUN_AGAIN):
            with show_progress("Looking for existing counters"):
                existing_names = find_existing_counters(counters, {row.name for row in rows})
        if existing_names:
            fail_because_counters_exist(existing_names, key, is_rerun=is_rerun)

    with before_importing(RUN_AGAIN if dry_run else rerun):
        rejections = find_rejections(counters, row_batches, replace=False)
        # A token's keys are kept apart by the names that it may write. If it skipped the others, a
        # run with a wider token would not recognize its batches, and add them again.
        has_forbidden_rows = any(
            reason.type == Problem.NOT_ALLOWED for reason in rejections.values()
        )
        can_skip = len(rejections) < len(rows) and not has_forbidden_rows
        if rejections and not (can_skip and skip_rejected):
            fail_because_rows_are_rejected(
                rejections, add=not is_first_load, replace=False, can_skip=can_skip
            )
        if midnights.are_ambiguous:
            accepted = (row for row in rows if row not in rejections)
            fail_if_midnights_move(counters, accepted, midnights)
        if dry_run:
            print_dry_run(len(rows) - len(rejections), rejections)
            if is_rerun:
                warn("an earlier run with this key has already added some or all of these rows")
            return
        if rows:
            bind_key(counters, key)

    remedy = f"{rerun}, within {describe_duration(ttl_s)} of the first run"
    with advise_retry(f"stopped; to finish, {remedy}"):
        summary = add_batches(counters, row_batches, key, skippable=rejections, remedy=remedy)
        confirm_writes(counters, remedy)
        report(summary, rerun, replace=False, skip_rejected=skip_rejected)


def set_rows(counters: BulkClient, rows: list[Row], *, skip_rejected: bool, dry_run: bool) -> None:
    """Import with --set."""
    with before_importing(RUN_AGAIN):
        with show_progress(f"Preparing {len(rows):,} rows"):
            row_batches = list(batches(rows))
            # This lookup is needed only for its side effect. It is a fresh read, so the node first
            # fetches every peer's counts, or fails. --set replaces only the counts that the node
            # has seen, and any others would later be added on top of the new values.
            find_existing_counters(counters, {row.name for row in rows})

        rejections = find_rejections(counters, row_batches, replace=True)
        accepted = [row for row in rows if row not in rejections]
        if rejections and accepted and skip_rejected:
            fail_if_a_window_is_partly_rejected(counters, accepted, rejections)
        elif rejections:
            # Suggest --skip-rejected only if it is plainly safe. Checking may take a request a row.
            can_skip = bool(accepted) and not list_suspects(accepted, rejections)
            fail_because_rows_are_rejected(rejections, add=False, replace=True, can_skip=can_skip)

        accepted = add_up_shared_windows(counters, accepted)
        if dry_run:
            print_dry_run(len(accepted), rejections)
            return
        if len(accepted) < len(rows):
            row_batches = list(batches(accepted))

    with advise_retry(f"stopped; to finish, {RUN_AGAIN}"):
        summary = set_batches(counters, row_batches, RUN_AGAIN)
        summary.record(Outcome.IMPORTED, len(rejections), rejections)
        confirm_writes(counters, RUN_AGAIN)
        report(summary, RUN_AGAIN, replace=True, skip_rejected=skip_rejected)


def before_importing(remedy: str) -> AbstractContextManager[None]:
    """Return the context of a step that writes no rows. `remedy` says how to try again."""
    return before_writing(f"{NOTHING_IMPORTED}; to import the rows, {remedy}")


def print_dry_run(row_count: int, rejections: Rejections) -> None:
    click.echo(f"rows to import: {row_count:,}")
    warn_of_rejections(rejections)


def describe_duration(seconds: int) -> str:
    return "a week" if seconds == DEFAULT_TTL_S else f"{seconds:,} seconds"
