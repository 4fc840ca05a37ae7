"""`counter import` and `counter export`: counts as CSV, for moving between systems."""

import csv
import hashlib
import json
import sys
from collections.abc import Container, Iterable, Iterator
from typing import TextIO

import click

from ..client import Counters
from ..names import escape_name, split_batch
from ..results import Refused
from .options import NAME, ExitStatus, Invocation, tolerate_output_errors

HEADER = ["name", "count"]
MAX_AMOUNT = 2**53 - 1


@click.command("export")
@click.argument("prefix", type=NAME, default="")
@click.pass_obj
def export_counts(invocation: Invocation, prefix: str) -> None:
    """Print counters as CSV, omitting windowed ones."""
    counts = invocation.connect().counts(prefix)
    writer = csv.writer(sys.stdout, lineterminator="\n")
    writer.writerow(HEADER)
    writer.writerows((name, count) for name, count in counts if "@" not in name)
    sys.stdout.flush()


@click.command("import")
@click.argument("file", type=click.File(encoding="utf-8-sig"), default="-")
@click.option("--dry-run", is_flag=True, help="Only validate the file.")
@click.option("--source", default="", help="Distinguishes files with identical contents.")
@click.pass_obj
def import_counts(invocation: Invocation, file: TextIO, dry_run: bool, source: str) -> int:
    """Add the counts in a CSV file of NAME,COUNT rows.

    A file counts once however often it is imported, so an interrupted import can be rerun.
    """
    amounts, problems = parse_rows(file)
    counters = invocation.connect(writing=not dry_run)
    problems += check_names(counters, amounts)
    if problems:
        click.echo("\n".join(problems), err=True)
        return ExitStatus.REFUSED

    # Each batch atomically increments a marker counter, which therefore records the progress
    # even after the idempotency keys have expired.
    content = json.dumps([source, sorted(amounts.items())])
    marker = f"imported:{hashlib.sha256(content.encode()).hexdigest()[:16]}"
    batches = list(split_batch(amounts, include={marker: 1}))
    batches_done = counters.count(marker, fresh=True)
    before = sum_counts(counters, amounts)
    if not dry_run:
        hidden = invocation.quiet or not sys.stderr.isatty()
        remaining = range(batches_done, len(batches))
        with click.progressbar(remaining, file=sys.stderr, hidden=hidden) as indexes:
            for index in indexes:
                counters.increment_many(batches[index], key=f"{marker}.{index}")
    after = sum_counts(counters, amounts)
    with tolerate_output_errors():
        click.echo(f"{len(amounts):,} counters in the file, total {sum(amounts.values()):,}")
        click.echo(f"{batches_done} of {len(batches)} batches were already imported")
        click.echo(f"cluster total: {before:,} before, {after:,} now")
    return ExitStatus.OK


def parse_rows(lines: Iterable[str]) -> tuple[dict[str, int], list[str]]:
    """Return the non-zero counts by name, and a message for each invalid line."""
    amounts: dict[str, int] = {}
    problems = []
    for number, line in enumerate(lines, start=1):
        try:
            [row] = csv.reader([line])
            if not line.strip() or (number == 1 and row == HEADER):
                continue
            name, count = parse_row(row)
            if name in amounts:
                raise ValueError("duplicate name")
            amounts[name] = count
        except (ValueError, csv.Error) as error:
            problems.append(f"line {number}, {line.strip()[:60]}: {error}")
    return {name: count for name, count in amounts.items() if count}, problems


def parse_row(row: list[str]) -> tuple[str, int]:
    """Return a row's name and count. Raises ValueError if the row is malformed."""
    if len(row) != 2 or not row[0]:
        raise ValueError("expected NAME,COUNT")
    name, count = row
    if not count.strip().removeprefix("-").isdecimal() or abs(int(count)) > MAX_AMOUNT:
        raise ValueError("COUNT must be an integer between -(2**53-1) and 2**53-1")
    return name, int(count)


def check_names(counters: Counters, names: Iterable[str]) -> Iterator[str]:
    """Ask the cluster about unusual names, and yield a message for each that it rejects."""
    for name in names:
        if escape_name(name) != name:
            try:
                counters.count(name)
            except Refused as error:
                yield f"{name}: {error.detail}"


def sum_counts(counters: Counters, names: Container[str]) -> int:
    """Return the current total of the named counters."""
    return sum(count for name, count in counters.counts() if name in names)
