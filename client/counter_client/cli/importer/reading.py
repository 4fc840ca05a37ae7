"""Reads the CSV file of `counter import`, and adds up the rows of each name and start."""

import csv
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import chain, islice
from typing import TextIO

from ...values import Row
from ..output import NOTHING_IMPORTED, ExitStatus, fail, read_with_progress, warn
from .cells import Start, quote_cell
from .layout import (
    BadLine,
    Header,
    Layout,
    Record,
    find_layout,
    is_header,
    parse_without_header,
    split,
)
from .totals import TotalFinder

MAX_LINES = 10_000_000
MAX_ROW_LENGTH = 128 * 1024
MAX_TITLE_LINES = 100

CALENDAR_UNITS = ("d", "w", "mo")  # The windows of these counters start at midnight.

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
    # If several files have been concatenated, each may begin with a byte-order mark.
    texts = (text.removeprefix("\ufeff") for text in texts)
    first_lines = list(islice(texts, MAX_TITLE_LINES + 1))
    # A successful export has at least a header, so an empty file suggests that the export failed.
    if not first_lines:
        fail(ExitStatus.REFUSED, "the file is empty", NOTHING_IMPORTED)

    layout = find_layout(first_lines)
    lines = Lines(chain(first_lines, texts))
    totals = TotalFinder(first_lines[0])
    for name, start, count in parse_table(lines, layout):
        totals.add(name, count, lines.number, lines.latest)
        yield name, start, count

    totals.refuse_totals()
    if not lines.latest.endswith("\n"):
        warn_of_missing_line_break(lines.latest)


def parse_table(lines: Lines, layout: Layout) -> Iterator[Record]:
    """Yield a record for each row below the title. Raises BadLine."""
    table = islice(lines, layout.title_lines, None)
    reader = csv.reader(table, delimiter=layout.separator, skipinitialspace=True, strict=True)
    parse_row = parse_without_header
    is_first_row = True
    try:
        for cells in reader:
            lines.row_length = 0
            text = "".join(cells)
            if not text.strip():
                continue
            try:
                record = parse_row(cells)
            except ValueError:
                # Look for a header on any line, since several exports may be concatenated.
                if is_header(cells):
                    parse_row = Header(cells).parse_row
                elif is_first_row and not any(cell[-1:].isdecimal() for cell in cells):
                    raise ValueError(describe_unknown_header(lines.latest)) from None
                else:
                    raise
            else:
                refuse_padded_name(record[0], lines.latest)
                if "\n" in text and "\n" not in record[0]:  # Nodes reject such a name.
                    refuse_stray_quote(record, split(lines.latest, layout.separator), parse_row)
                yield record
            is_first_row = False
    except UnicodeError:
        raise
    except (ValueError, csv.Error) as error:
        raise BadLine(lines.number, error) from None


def refuse_padded_name(name: str, line: str) -> None:
    """Raise ValueError if a name's last space may be only padding, as in "orders | 5"."""
    if name.endswith(" ") and ' "' not in line:
        raise ValueError(
            f"the name {quote_cell(name)} ends in a space; remove that, or put the name in quotes"
        )


def refuse_stray_quote(
    record: Record, last_line: list[str], parse_row: Callable[[list[str]], Record]
) -> None:
    """Raise ValueError if the last line of a record would by itself be another record.

    By default, sqlite3 quotes nothing. So a text that begins with a quote swallows the later rows.
    """
    try:
        other_record = parse_row(last_line)
    except ValueError:
        return
    if other_record != record:
        raise ValueError(
            "this line looks like a row, but a quote on an earlier line makes it part of a cell;"
            " remove the columns other than name, start and count"
        )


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
