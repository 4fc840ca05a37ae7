"""Reads the CSV file of `counter import`, and turns its lines into rows."""

import csv
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import TextIO

from ..names import has_windows, unescape_formulas
from ..values import Row
from .output import NOTHING_IMPORTED, ExitStatus, fail, read_with_progress, warn

HEADERS = (["name", "start", "count"], ["name", "start", "count", "exact"], ["name", "count"])
MALFORMED_ROW = (
    "expected NAME,COUNT, or NAME,START,COUNT for a name such as a@1d; "
    "a header must be name,start,count or name,count"
)
OTHER_SEPARATORS = {"\t": "tabs", ";": "semicolons"}

Record = tuple[str, str | None, int]  # The name, start and count in one line of the file.

CALENDAR_UNITS = ("d", "w", "mo")  # The windows of these counters start at midnight.
# Matches a date, or a timestamp at the start of a day, such as 2026-11-01T00:00:00-04:00. Midnight
# may have any spelling that the nodes accept, such as 2026-11-01 00:00:00+00:00 from pandas.
START_OF_DAY = re.compile(
    r"""
    (?P<date> [0-9]{4}-[0-9]{2}-[0-9]{2} )
    (?: [Tt ] 00:00:00 (?: \.0+ )? (?: [Zz] | [-+ ][0-9]{2}:[0-9]{2} )
      | T01:00:00[-+][0-9]{2}:[0-9]{2}  # In zones such as Cairo, summer time skips midnight.
    )?
    """,
    re.VERBOSE,
)


def read_records(file: TextIO, *, replace: bool) -> list[Record]:
    """Parse CSV, or exit if it is malformed. `replace` is the option --set."""
    records = []
    last_line = ""

    def remember(line: str) -> str:
        nonlocal last_line
        last_line = line
        return line

    try:
        with read_with_progress(file, file, "Reading") as lines:
            checked_lines = warn_if_truncated(lines, replace=replace)
            reader = csv.reader(map(remember, checked_lines), strict=True)
            for cells in reader:
                if cells and not is_header(cells):
                    records.append(parse_record(cells))
    except UnicodeError:
        fail(ExitStatus.REFUSED, "the file must be CSV in UTF-8", NOTHING_IMPORTED)
    except (ValueError, csv.Error) as error:
        problem = f"line {reader.line_num}: {error}{advise_on_separator(last_line)}"
        fail(ExitStatus.REFUSED, problem, NOTHING_IMPORTED)

    # A successful export has at least a header, so an empty file suggests that the export failed.
    if reader.line_num == 0:
        fail(ExitStatus.REFUSED, "the file is empty", NOTHING_IMPORTED)
    return records


def advise_on_separator(line: str) -> str:
    """Return advice to append to the error if a malformed line has another separator, or ""."""
    for separator, name in OTHER_SEPARATORS.items():
        if separator in line and "," not in line:
            return f"; separate the columns with commas, not {name}"
    return ""


def warn_if_truncated(lines: Iterable[str], *, replace: bool) -> Iterator[str]:
    """Yield the lines. Warn if the last has no line break, since 1500 may have been cut to 15."""
    for line in lines:
        if not line.endswith("\n"):
            warn(f"the last line has no line break; check that it is not cut off: {line!r}")
            if replace:
                warn("if it is, import the complete file with --set")
            else:  # --set would also erase the counts that this file was added to.
                warn("if it is, and nothing gets imported, use the complete file instead")
                warn("if its rows do get imported, add only the missing amounts, with --add")
        yield line


def convert_midnights_to_dates(records: list[Record]) -> list[Record]:
    """If the file looks like an export, replace the starts of days, weeks and months with dates.

    This lets an export move between time zones. A cluster in UTC exports November's window as
    2026-11-01T00:00:00Z. In New York that instant is still in October, whereas the plain date
    2026-11-01 is interpreted in the importing cluster's own time zone.

    But in a file with one row per event, the same timestamp does mean an instant. In an export, all
    days, weeks and months start at midnight, so if any has another time, the rows stay unchanged.
    """
    starts = {start for name, start, _ in records if start and name.endswith(CALENDAR_UNITS)}
    dates: dict[str | None, str] = {}
    for start in starts:
        if midnight := START_OF_DAY.fullmatch(start):
            dates[start] = midnight["date"]
        elif not start.isdecimal():  # A Unix time stays as it is.
            return records  # Not midnight, so this is a file of events.
    return [
        (name, dates.get(start, start) if name.endswith(CALENDAR_UNITS) else start, amount)
        for name, start, amount in records
    ]


def add_up_duplicates(records: list[Record]) -> list[Row]:
    """Return one row for each name and start, with the sum of their amounts."""
    amounts: dict[tuple[str, str | None], int] = defaultdict(int)
    for name, start, amount in records:
        amounts[name, start] += amount
    return [Row(name, start, amount) for (name, start), amount in amounts.items()]


def is_header(cells: list[str]) -> bool:
    return cells[0].lower() == "name" and [cell.lower() for cell in cells] in HEADERS


def parse_record(cells: list[str]) -> Record:
    """Parse one line's cells, or raise ValueError. The nodes validate the name and start later."""
    match cells:
        case [name, count]:
            start = None
        case [name, start_cell, count] | [name, start_cell, count, "true" | "false"]:
            start = start_cell.strip() or None  # The optional fourth column is `exact`.
        case _:
            raise ValueError(MALFORMED_ROW)

    has_start = start is not None
    if has_start != has_windows(name):
        raise ValueError(MALFORMED_ROW)

    try:
        amount = int(count.strip())
    except ValueError:
        raise ValueError(f"the count must be an integer, not {count!r}") from None
    return unescape_formulas(name), start, amount
