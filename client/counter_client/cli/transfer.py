"""`counter export` and `counter import`: counts as CSV, for moving between systems."""

import csv
import shlex
import sys
import time
from collections.abc import Iterator
from itertools import chain
from typing import Any, BinaryIO

import click

from ..names import escape_formulas
from ..reports import PERIOD_OPTIONS
from ..times import format_timestamp
from .csv_file import HEADER, CsvFile, Row
from .importer import UNKNOWN, Importer, check_names
from .options import ExitStatus, Invocation, report, tolerate_output_errors
from .reads import ReadCommand, prefix_argument, window_option

MAX_PROBLEMS_SHOWN = 20
PROGRESS_INTERVAL_S = 2.0
LARGE_FILE_BYTES = 5_000_000  # takes more than a moment to read


@click.command("export", cls=ReadCommand)
@prefix_argument
@window_option
@click.pass_obj
def export_counts(invocation: Invocation, /, prefix: str, **options: Any) -> int:
    """Print counters as CSV, with a row for each window."""
    counters = invocation.connect()
    has_period = any(options[option] for option in PERIOD_OPTIONS)
    if has_period and counters.sum(prefix, **options).incomplete:
        report("nothing was exported; part of the period has expired, so narrow it or the prefix")
        return ExitStatus.REFUSED
    rows = counters.rows(prefix, **options)
    writer = csv.writer(sys.stdout, lineterminator="\n")
    writer.writerow(HEADER)
    for name, start, count in rows:
        writer.writerow([escape_formulas(name), format_timestamp(start) if start else "", count])
    sys.stdout.flush()
    return ExitStatus.OK


@click.command("import")
@click.argument("source", metavar="[FILE]", type=click.File("rb"), default="-")
@click.option("--add", is_flag=True, help="Add to existing counts, as for rotated logs.")
@click.option("--set", "replace", is_flag=True, help="Replace them, as for corrections.")
@click.option("--dry-run", is_flag=True, help="Only show what would change.")
@click.pass_obj
def import_counts(
    invocation: Invocation, source: BinaryIO, add: bool, replace: bool, dry_run: bool
) -> int:
    """Load a CSV file of NAME,START,COUNT or NAME,COUNT rows.

    Running it again skips the rows already added, if the file and the token's prefixes are the
    same. If a row's counter or window already has a count, you must choose --add or --set.
    """
    if add and replace:
        raise click.UsageError("choose either --add or --set")
    content = source.read()
    counters = invocation.connect(writing=not dry_run)
    now, writable = counters.now(), counters.writable_prefixes()
    if len(content) > LARGE_FILE_BYTES and not invocation.quiet:
        report("checking the file and comparing it with the cluster")
    file = CsvFile(content, now)
    if problems := [*file.problems, *check_names(counters, file, writable)]:
        click.echo("\n".join(problems[:MAX_PROBLEMS_SHOWN]), err=True)
        report(f"nothing was imported; problems: {len(problems):,}")
        return ExitStatus.REFUSED
    if not file:
        report("nothing was imported; the file has no rows")
        return ExitStatus.OK

    importer = Importer(counters, file, writable, now)
    skipped = 0 if replace else importer.done
    if skipped == UNKNOWN:
        report("rows of this file may be missing or counted twice: imports of it overlapped, or")
        report("--set was interrupted; use --set to replace their counts with those in the file")
        return ExitStatus.REFUSED
    rows = select_rows(importer, file, skipped, keep_zeros=replace)
    if not (add or replace):
        if conflicts := [row for row in rows if (row.name, row.start) in importer.conflicts]:
            report(f"rows that already have a count: {len(conflicts):,}, e.g. {conflicts[0].name}")
            report("nothing was imported; use --add to add to them, or --set to replace them")
            return ExitStatus.REFUSED
    if not dry_run:
        show_progress(invocation, importer.set(rows) if replace else importer.add(rows), len(rows))

    verb = "to import" if dry_run else "imported"
    with tolerate_output_errors():
        click.echo(f"rows {verb}: {len(rows):,} (total count: {sum(r.amount for r in rows):,})")
        if skipped:
            command = shlex.join(["counter", "delete", "--prefix", importer.progress_prefix])
            reason = "already imported from this file, or too old at the time"
            click.echo(f"rows skipped: {skipped:,} ({reason})")
            click.echo(f"use --set to replace their counts; to add again, first run: {command}")
    return ExitStatus.OK


def select_rows(importer: Importer, file: CsvFile, skipped: int, keep_zeros: bool) -> list[Row]:
    """Return the rows after the first `skipped`, and warn about those that are too old."""
    rows: list[Row] = []
    expired: list[Row] = []
    for row in file.rows():
        if row.number > skipped and (row.amount or keep_zeros):
            (expired if importer.is_expired(row) else rows).append(row)
    if expired:
        report(f"skipping {len(expired):,} of {len(file):,} rows as too old")
        report(f"to keep them, write a longer KEEP in the file, such as {expired[0].name}:1000,")
        report("and import it with --set; --add would count the other rows a second time")
    return rows


def show_progress(invocation: Invocation, steps: Iterator[int], total: int) -> None:
    """Run the steps, each of which yields a number of rows, and report on them now and then."""
    done, shown_at = 0, time.monotonic()
    for rows in chain([0], steps):  # the first step may fail after it has written
        done += rows
        invocation.progress = f"importing {done:,} of {total:,} rows"
        if not invocation.quiet and time.monotonic() >= shown_at + PROGRESS_INTERVAL_S:
            report(f"imported {done:,} of {total:,} rows")
            shown_at = time.monotonic()
