"""`counter export` and `counter import`: counts as CSV, for moving between systems."""

import collections
import contextlib
import csv
import io
import shlex
import sys
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import lru_cache
from math import inf
from typing import Any, BinaryIO

import click

from ..client import Counters
from ..names import (
    DEFAULT_KEEP,
    WindowSpec,
    escape_formulas,
    escape_name,
    series_name,
    unescape_formulas,
    window_spec,
)
from ..results import Refused
from ..times import DAY_S, format_timestamp, is_future, parse_span
from .ledger import Counts, Ledger, Slot
from .options import ExitStatus, Invocation, report, tolerate_output_errors
from .reads import ReadCommand, prefix_argument, window_option

HEADER = ["name", "start", "count"]
SHORT_HEADER = ["name", "count"]
MAX_AMOUNT = 2**53 - 1
MAX_PROBLEMS_SHOWN = 20


@click.command("export", cls=ReadCommand)
@prefix_argument
@window_option
@click.pass_obj
def export_counts(invocation: Invocation, /, prefix: str, **options: Any) -> None:
    """Print counters as CSV, with a row for each window."""
    rows = invocation.connect().rows(prefix, **options)
    writer = csv.writer(sys.stdout, lineterminator="\n")
    writer.writerow(HEADER)
    for name, start, count in rows:
        writer.writerow([escape_formulas(name), format_timestamp(start) if start else "", count])
    sys.stdout.flush()


@click.command("import")
@click.argument("file", type=click.File("rb"), default="-")
@click.option("--dry-run", is_flag=True, help="Only show what would be added.")
@click.option("--source", default="", help="Files from different sources add up.")
@click.pass_obj
def import_counts(invocation: Invocation, file: BinaryIO, dry_run: bool, source: str) -> int:
    """Add the counts in a CSV file of NAME,START,COUNT or NAME,COUNT rows.

    Only what has changed since earlier imports from the same source is added, so a file can be
    imported again after an interruption, or whenever it has grown.
    """
    lines = io.StringIO(decode_csv(file.read()), newline=None)
    counters = invocation.connect(writing=not dry_run)
    now = counters.now()
    rows, problems = parse_rows(lines, now)
    names = {slot.name for slot in rows}
    problems += check_names(counters, names)
    if problems:
        click.echo("\n".join(problems[:MAX_PROBLEMS_SHOWN]), err=True)
        report(f"nothing was imported; problems: {len(problems):,}")
        return ExitStatus.REFUSED

    existing = [name for name, _ in counters.counts(fresh=True)]
    counts = select_retained(rows, add_retentions(names, existing), now)
    ledger = Ledger(counters, source)
    imported = ledger.read(counts)
    warn_if_deleted(imported, existing)
    warn_if_keep_raised(imported, existing)
    warn_if_lowered(counts, imported)
    if not dry_run:
        changes = sum(count != imported[slot] for slot, count in counts.items())
        with track_progress(invocation, changes) as on_progress:
            ledger.add(counts, imported, on_progress)
    with tolerate_output_errors():
        print_summary(counts, imported, verb="would add" if dry_run else "added")
    return ExitStatus.OK


@contextlib.contextmanager
def track_progress(invocation: Invocation, total: int) -> Iterator[Callable[[int], None]]:
    """Yield a function that counts imported rows, for a progress bar and for error messages."""
    hidden = invocation.quiet or not sys.stderr.isatty()
    done = 0

    def advance(rows: int) -> None:
        nonlocal done
        done += rows
        invocation.progress = f"importing {done:,} of {total:,} rows"
        bar.update(rows)

    with click.progressbar(length=total, file=sys.stderr, hidden=hidden) as bar:
        yield advance


def decode_csv(content: bytes) -> str:
    """Return a file's text. Raises ValueError, saying what to do, if it is of another kind."""
    if content.startswith(b'{"format"'):
        raise ValueError("this is a backup, not CSV; load it with `counter_server.py restore`")
    if content.startswith(b"SQLite format"):
        raise ValueError("this is a database, not CSV; a node opens its data file with --data")
    with contextlib.suppress(UnicodeDecodeError):
        if b"\0" not in content:
            return content.decode("utf-8-sig")
    raise ValueError("this file is binary or in another encoding; save it as CSV in UTF-8")


def parse_rows(lines: Iterable[str], now: float) -> tuple[Counts, list[str]]:
    """Return the sum of the rows for each slot, and a message for each invalid line."""
    counts: collections.Counter[Slot] = collections.Counter()
    problems = []
    for number, line in enumerate(lines, start=1):
        try:
            [row] = csv.reader([line])
            if line.strip() and list(map(str.lower, row)) not in (HEADER, SHORT_HEADER):
                slot, count = parse_row(row, now)
                counts[slot] += count
        except (ValueError, csv.Error) as error:
            problems.append(f"line {number}, {line.strip()[:60]}: {error}")
    return counts, problems


def parse_row(row: list[str], now: float) -> tuple[Slot, int]:
    """Return a row's slot and count. Raises ValueError if the row is malformed."""
    if len(row) == len(SHORT_HEADER):
        row = [row[0], "", row[1]]
    if len(row) != len(HEADER) or not row[0]:
        raise ValueError("expected NAME,START,COUNT or NAME,COUNT")
    name, start, count = unescape_formulas(row[0]), row[1].strip(), row[2].strip()
    if not count.removeprefix("-").isdecimal() or abs(int(count)) > MAX_AMOUNT:
        raise ValueError("COUNT must be an integer between -(2**53-1) and 2**53-1")
    spec = window_spec(name)
    if spec and not start:
        raise ValueError("a windowed counter needs NAME,START,COUNT")
    if start and not spec:
        raise ValueError("START requires a windowed counter, such as NAME@1d")
    return Slot(name, parse_start(start, spec, now) if spec else None), int(count)


@lru_cache(maxsize=4096)
def parse_start(text: str, spec: WindowSpec, now: float) -> int:
    """Return the start of the window that a row's time falls in. Raises ValueError."""
    span = parse_span(text)
    start = spec.start(span[0])
    if spec.start(span[-1]) != start:
        raise ValueError(f"START spans several windows of {spec.kind}")
    if spec.is_whole_days:  # the row is sent with a date, as it may be an exported local day
        span = range(start, start + DAY_S)
    if is_future(span, now):
        raise ValueError("START is in the future")
    return start


def check_names(counters: Counters, names: Collection[str]) -> Iterator[str]:
    """Ask the cluster about unusual names, and yield a message for each that it rejects."""
    bases = {name: name.partition("@")[0] for name in names}
    with_unusual_base = {
        name for name, base in bases.items() if not base or escape_name(base) != base
    }
    examples_by_suffix = {name.removeprefix(base): name for name, base in bases.items()}
    one_of_each_suffix = set(examples_by_suffix.values())
    for name in sorted(with_unusual_base | one_of_each_suffix):
        try:
            counters.count(name)
        except Refused as error:
            yield f"{name}: {error.detail}"


def add_retentions(names: Collection[str], existing: Iterable[str]) -> dict[str, str]:
    """Map each name to one with the KEEP that a write would use: the longest known."""
    keeps: dict[str, list[int]] = collections.defaultdict(list)
    for name in names:
        if (spec := window_spec(name)) and spec.keep:
            keeps[series_name(name)].append(spec.keep)
    for name in existing:
        keeps[series_name(name)].append(keep_of(name))

    def full_name(name: str) -> str:
        series = series_name(name)
        return f"{series}:{max(keeps[series], default=DEFAULT_KEEP)}" if "@" in name else name

    return {name: full_name(name) for name in names}


def select_retained(rows: Counts, full_names: dict[str, str], now: float) -> Counts:
    """Return the counts by full name, warning about those whose windows have expired.

    They are not an error, because the oldest rows of a growing file expire sooner or later.
    """
    counts: collections.Counter[Slot] = collections.Counter()
    expired = []
    for (name, start), count in rows.items():
        spec = window_spec(full_names[name])
        if spec and start is not None and start < spec.oldest_start(now):
            expired.append(full_names[name])
        else:
            counts[Slot(full_names[name], start)] += count
    if expired:
        report(
            f"skipping {len(expired):,} of {len(rows):,} rows as too old, e.g. for {expired[0]}"
        )
    return counts


def warn_if_deleted(imported: Counts, existing: Iterable[str]) -> None:
    """Point out counters that were deleted without their twins, such as in the dashboard."""
    names = {slot.name for slot, count in imported.items() if count}
    if deleted := set(map(series_name, names)) - set(map(series_name, existing)):
        command = shlex.join(["counter", "delete", min(deleted)])
        report(f"skipping the old rows of counters deleted since their import: {len(deleted):,}")
        report(f"to restore one, run a command such as `{command}` and import again")


def warn_if_keep_raised(imported: Counts, existing: Iterable[str]) -> None:
    """Point out that a longer KEEP does not apply to the rows that were imported before."""
    keeps = {series_name(name): keep_of(name) for name in existing}
    names = {slot.name for slot, count in imported.items() if count}
    if raised := [name for name in names if keep_of(name) > keeps.get(series_name(name), inf)]:
        command = shlex.join(["counter", "delete", min(raised)])
        report(f"rows imported earlier keep their shorter KEEP, in counters: {len(raised):,}")
        report(f"to extend one that has no other counts, run `{command}` and import again")


def keep_of(name: str) -> int:
    """Return the retention of a listed or full name, or 0 for a plain counter."""
    spec = window_spec(name)
    return (spec.keep or DEFAULT_KEEP) if spec else 0


def warn_if_lowered(counts: Counts, imported: Counts) -> None:
    """Point out rows that reduce a count, since the file may be a sequel and not a revision."""
    if lowered := sum(0 <= count < imported[slot] for slot, count in counts.items()):
        report(f"rows that replace a higher count from an earlier import: {lowered:,}")
        report("if both should count, import the earlier file again, with another --source")


def print_summary(counts: Counts, imported: Counts, verb: str) -> None:
    """Say how the file compares with earlier imports."""
    known = [slot for slot, count in imported.items() if count]
    changed = sum(counts[slot] != imported[slot] for slot in known)
    new, unchanged = len(counts) - len(known), len(known) - changed
    click.echo(f"rows: {new:,} new, {changed:,} changed, {unchanged:,} unchanged")
    click.echo(f"{verb} {sum(counts.values()) - sum(imported.values()):,} in total")
    if known:
        click.echo("to count rows again that were imported before, use another --source")
