"""Reads the CSV file of `counter import`, and adds up the rows of each name and start."""

import csv
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import chain, islice
from typing import TextIO

from ...values import Row
from ..output import NOTHING_IMPORTED, ExitStatus, fail, read_with_progress, warn
from .cells import Start, quote_cell
from .layout import BadLine, Header, Record, find_layout, is_header, parse_without_header

MAX_LINES = 10_000_000
MAX_ROW_LENGTH = 128 * 1024
MAX_TITLE_LINES = 100

CALENDAR_UNITS = ("d", "w", "mo")  # The windows of these counters start at midnight.
# The label of a spreadsheet's last row. If a counter has such a name, an export puts it in quotes.
TOTAL = re.compile("(grand )?(totals?|sum)([ :].*)?", re.IGNORECASE)
EXPORT_HEADER = "name,start,count"

Amounts = dict[tuple[str, Start], int]  # The sum of the counts, by name and start.


class Lines:
    """Passes a file's lines to the CSV reader, and raises BadLine once they exceed a limit.

    Attributes:
        number: The number of the latest line, counting from 1.
        latest: The text of that line.
        row_length: The length of the current row so far, which the caller resets after each row.
            Quoted cells may have line breaks, so a limit on lines alone would not bound a row.
    """

    def __init__(self, lines: Iterator[str]) -> None:
        self._lines = lines
        self.number = 0
        self.latest = ""
        self.row_length = 0

    def __iter__(self) -> Iterator[str]:
        for line in self._lines:
            self.number += 1
            self.latest = line
            self.row_length += len(line)
            if self.row_length > MAX_ROW_LENGTH:
                problem = f"the row is longer than {MAX_ROW_LENGTH:,} characters"
                raise BadLine(self.number, f"{problem}; is this CSV, with all its quotes closed?")
            if self.number > MAX_LINES:
                raise BadLine(self.number, f"a file may have {MAX_LINES:,} lines; split it")
            yield line


def read_rows(file: TextIO) -> list[Row]:
    """Return one row for each name and start, in the file's order. Exit if the file is unclear."""
    amounts: Amounts = defaultdict(int)
    bounded_lines = iter(partial(file.readline, MAX_ROW_LENGTH + 1), "")
    try:
        with read_with_progress(bounded_lines, file, "Reading") as lines:
            for name, start, count in read_records(lines):
                amounts[name, start] += count
    except UnicodeError:
        fail(ExitStatus.REFUSED, "the file must be CSV in UTF-8", NOTHING_IMPORTED)
    except BadLine as error:
        fail(ExitStatus.REFUSED, error, NOTHING_IMPORTED)
    return to_rows(amounts)


def read_records(texts: Iterable[str]) -> Iterator[Record]:
    """Yield the records in a file's lines. Raises BadLine, possibly after the last record."""
    texts = iter(texts)
    first_lines = list(islice(texts, MAX_TITLE_LINES + 1))
    # A successful export has at least a header, so an empty file suggests that the export failed.
    if not first_lines:
        fail(ExitStatus.REFUSED, "the file is empty", NOTHING_IMPORTED)

    layout = find_layout(first_lines)
    lines = Lines(chain(first_lines, texts))
    table = islice(lines, layout.title_lines, None)
    reader = csv.reader(table, delimiter=layout.separator, skipinitialspace=True, strict=True)
    is_export = first_lines[0].startswith(EXPORT_HEADER)

    total = None  # of the records so far
    total_line = None  # The number of the latest record's line, if it looks like a total.
    for name, start, count in parse_table(reader, lines):
        total_line = None
        if count == total and TOTAL.fullmatch(name):
            is_quoted_by_export = is_export and lines.latest.startswith('"')
            total_line = None if is_quoted_by_export else lines.number
        total = (total or 0) + count
        yield name, start, count

    if total_line:
        raise BadLine(
            total_line,
            "the last row is a total, since it equals the sum of the others;"
            " remove it or, if it is a counter, move it up",
        )
    if not lines.latest.endswith("\n"):
        warn_of_missing_line_break(lines.latest)


def parse_table(reader: Iterator[list[str]], lines: Lines) -> Iterator[Record]:
    """Yield a record for each row that `reader` finds in the `lines`. Raises BadLine."""
    parse_row = parse_without_header
    is_first_row = True
    try:
        for cells in reader:
            lines.row_length = 0
            if not "".join(cells).strip():
                continue
            try:
                yield parse_row(cells)
            except ValueError:
                # Look for a header on any line, since several exports may be concatenated.
                if is_header(cells):
                    parse_row = Header(cells).parse_row
                elif is_first_row and not any(cell[-1:].isdecimal() for cell in cells):
                    raise ValueError(describe_unknown_header(lines.latest)) from None
                else:
                    raise
            is_first_row = False
    except UnicodeError:
        raise
    except (ValueError, csv.Error) as error:
        raise BadLine(lines.number, error) from None


def describe_unknown_header(line: str) -> str:
    return (
        f"{quote_cell(line.strip())} is neither a row nor a known header;"
        " call the columns name and count, and for counters with windows also start"
    )


def warn_of_missing_line_break(line: str) -> None:
    """Warn that the last count may have been cut from 1500 to 15. A whole file may end so too."""
    warn(f"the last line has no line break; check that it is not cut off: {quote_cell(line)}")
    warn("if it is, and its rows get imported, add a file with only the missing amounts")


def to_rows(amounts: Amounts) -> list[Row]:
    """Return the rows. If the file looks like an export, days, weeks and months start at dates.

    This lets an export move between time zones. A cluster in UTC exports November's window as
    2026-11-01T00:00:00Z. In New York that instant is still in October, whereas the plain date
    2026-11-01 is interpreted in the importing cluster's own time zone.

    But in a file with one row per event, the same timestamp does mean an instant. In an export, all
    days, weeks and months start at midnight, so if any has another time, all remain instants.
    """
    has_events = any(
        start.is_within_day and name.endswith(CALENDAR_UNITS) for name, start in amounts
    )
    sums: dict[tuple[str, str | None], int] = defaultdict(int)
    for (name, start), amount in amounts.items():
        is_date = start.midnight_of and not has_events and name.endswith(CALENDAR_UNITS)
        sums[name, start.midnight_of if is_date else start.time] += amount
    amounts.clear()  # A large file would otherwise be in memory three times.
    return [Row(name, time, amount) for (name, time), amount in sums.items()]
