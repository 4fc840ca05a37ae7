"""`counter diff`, which prints the rows that turn the counts of one CSV file into another's.

Adding those rows corrects an import. Unlike `import --set`, that keeps whatever else has been
counted in the same windows, before or during the correction.

The command asks no node, so it knows neither the time zone nor where windows begin. It compares the
rows by their names and times, as `import` would send them.
"""

import contextlib
import re
from collections import defaultdict
from datetime import date
from functools import lru_cache
from typing import TextIO

import click

from ..months import MONTH
from ..names import is_unique
from ..transport.results import parse_time
from .base import main
from .importer.cells import Start
from .importer.files import CSV_FILE, read_file
from .importer.reading import Table
from .importer.totals import EXPORT_HEADER
from .output import (
    ExitStatus,
    excerpt,
    exit_if_out_of_memory,
    exit_on_local_error,
    fail,
    print_bytes,
    warn,
)
from .windows import CALENDAR_UNITS

CONTROL_CHARACTER = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")
# Where an export inserts an apostrophe, so that a spreadsheet does not run a name as a formula.
BEFORE_FORMULA = re.compile(r"""(?<![^,;])(?=[\s"']*[-+=@\uff0b\uff0d\uff1d\uff20])""")
# The names that an export puts in quotes, because `import` could otherwise misread them.
NEEDS_QUOTES = re.compile('.*[,"]|[ \ufeff]|.* $|(grand )?(totals?|sum|all)([ :]|$)', re.IGNORECASE)

RowKey = tuple[str, str]  # A counter's name, and a date, an instant in UTC or "".
Counts = dict[RowKey, int]


@main.command()
@click.argument("before", type=CSV_FILE)
@click.argument("after", type=CSV_FILE)
@click.option(
    "--missing",
    type=click.Choice(["zero", "keep"]),
    help="Whether the rows that only BEFORE has become 0, or stay as they are.",
)
def diff(before: TextIO, after: TextIO, missing: str | None) -> None:
    """Print AFTER minus BEFORE, as CSV that `import --add` loads.

    To correct an import, give the imported file as BEFORE, and its replacement as AFTER. One of
    them may be -, for standard input. This needs no node.
    """
    if before.name == after.name == "<stdin>":
        raise click.UsageError("only one of the files can be -; save the other one first")

    with exit_on_local_error(), exit_if_out_of_memory():
        old, new = read_both(before, after)
        absent = [key for key, count in old.items() if count and key not in new]
        if absent and not missing:
            fail(
                ExitStatus.REFUSED,
                f"rows that only BEFORE has: {len(absent):,}, such as {describe(absent[0])}",
                "add --missing zero to subtract them, or --missing keep to leave them as they are",
            )
        if missing == "zero":
            new.update(dict.fromkeys(absent, 0))
        elif absent:
            refuse_unmatched_times(absent, added=[key for key in new if key not in old])

        changed = sorted(key for key, count in new.items() if count != old.get(key, 0))
        lines = [format_row(key, new[key] - old.get(key, 0)) for key in changed]
        print_bytes("".join([f"{EXPORT_HEADER}\n", *lines]).encode())
        warn(f"rows that differ: {len(changed):,}")


def read_both(before: TextIO, after: TextIO) -> tuple[Counts, Counts]:
    """Return the counts of both files, except for unique counts, or exit if they are unclear."""
    old, new = read_file(before, label="BEFORE: "), read_file(after, label="AFTER: ")
    # The output has only Unix times for these rows, so `import` could not refuse them any more.
    if new.midnights.are_ambiguous and not old.midnights.first_event_line:
        fail(ExitStatus.REFUSED, f"AFTER: {new.midnights.describe_ambiguity()}")

    names = {name for table in (old, new) for name, _start in table.amounts}
    unique_names = set(filter(is_unique, names))
    if unique_names:
        warn(
            f"unique counters left out, since CSV lacks their members: {len(unique_names):,},"
            f" such as {excerpt(min(unique_names))}"
        )
    return to_counts(old, new, unique_names), to_counts(new, old, unique_names)


def to_counts(table: Table, other: Table, skipped_names: set[str]) -> Counts:
    """Return the counts of a table, with its times spelled as those of the `other` table are."""
    # An export gives the start of a day both as a date and as an instant, in the cluster's zone.
    is_beside_export = other.may_be_export and not other.midnights.first_event_line
    export_dates = other.midnights.dates if is_beside_export else {}

    counts: Counts = defaultdict(int)
    for (name, start), amount in table.amounts.items():
        time = table.midnights.time_of(name, start) or ""
        if time in export_dates and not start.midnight_of and name.endswith(CALENDAR_UNITS):
            if (name, Start(time, midnight_of=export_dates[time])) in other.amounts:
                time = export_dates[time]
        elif name.endswith("mo") and MONTH.fullmatch(time):
            time += "-01"
        if name not in skipped_names:
            counts[name, time] += amount
    return counts


def refuse_unmatched_times(kept: list[RowKey], added: list[RowKey]) -> None:
    """Exit if a row that only AFTER has may be meant to replace one that only BEFORE has.

    An export dates November's sum at the 1st. A correction that dates it at the 30th matches no
    row, and so would be added on top. That is suspected if a counter's rows look like the sums of
    windows in one file, and like single events in the other.
    """
    names = {name for name, _time in added}
    kept_forms = {
        (name, looks_like_window_start(name, time)) for name, time in kept if name in names
    }
    for name, time in added:
        is_start = looks_like_window_start(name, time)
        if (name, not is_start) in kept_forms and (name, is_start) not in kept_forms:
            fail(
                ExitStatus.REFUSED,
                f"cannot tell whether AFTER's row {describe((name, time))} is new or a correction,"
                " since only one file dates that counter's rows at the start of their windows",
                "date the rows alike in both files",
            )


def looks_like_window_start(name: str, time: str) -> bool:
    if name.endswith("mo"):
        return time.endswith("-01")
    if name.endswith(CALENDAR_UNITS):
        try:
            return date.fromisoformat(time).weekday() == 0 or name.endswith("d")
        except ValueError:  # It is an instant.
            return False
    return time.endswith(":00:00Z" if name.endswith("h") else ":00Z")


def format_row(key: RowKey, amount: int) -> str:
    name, time = key
    return f"{format_cell(name)},{format_time(time)},{amount}\n"


@lru_cache(maxsize=16_384)
def format_time(time: str) -> str:
    """Return an instant as Unix time, since `import` could take one at midnight for a date."""
    if time.endswith("Z"):
        with contextlib.suppress(ValueError):  # `import` will list a row with an invalid time.
            return str(int(parse_time(time).timestamp()))
    return format_cell(time)


@lru_cache(maxsize=16_384)
def format_cell(text: str) -> str:
    """Return text as an export would, or exit if it could drive a terminal."""
    if CONTROL_CHARACTER.search(text):
        problem = f"'{excerpt(text)}' has a control character, which no node accepts"
        fail(ExitStatus.REFUSED, f"{problem}; remove its rows from both files")
    cell = BEFORE_FORMULA.sub("'", text)
    return '"{}"'.format(cell.replace('"', '""')) if NEEDS_QUOTES.match(cell) else cell


def describe(key: RowKey) -> str:
    return excerpt(",".join(filter(None, key)))
