"""Reads a CSV file of counts, and adds up the rows of each name and start."""

import csv
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from itertools import chain, islice, pairwise
from typing import TextIO

from ...names import unescape_formulas
from ...values import Row
from ..failures import Stop
from .cells import Start, quote_cell
from .formatting import EXPORT_HEADER
from .layout import BadLine, Header, Record, find_layout, is_header, parse_without_header
from .midnights import Midnights
from .totals import TotalFinder

MAX_LINES = 10_000_000
MAX_ROW_LENGTH = 128 * 1024
MAX_TITLE_LINES = 100


@dataclass
class Table:
    """The contents of a file.

    Attributes:
        amounts: The sum of the counts by name and start, in the file's order.
        midnights: Says which time each start stands for.
        may_be_export: A node may have written the file; see totals.py.
        unfinished_line: The last line if it has no line break, or else "".
    """

    amounts: dict[tuple[str, Start], int]
    midnights: Midnights
    may_be_export: bool
    unfinished_line: str

    def take_rows(self) -> list[Row]:
        """Return one row for each name and time, and empty the table to save memory."""
        sums: dict[tuple[str, str | None], int] = defaultdict(int)
        for (name, start), amount in self.amounts.items():
            sums[name, self.midnights.time_of(name, start)] += amount
        self.amounts.clear()
        return [Row(name, time, amount) for (name, time), amount in sums.items()]


class Lines:
    """Passes a file's lines to the CSV reader, and raises BadLine once they exceed a limit.

    Attributes:
        number: The number of the latest line, counting from 1.
        latest: The text of that line.
        row: The text of the current row, which may have several lines. The reader clears it.
    """

    def __init__(self, lines: Iterator[str], skipped_count: int) -> None:
        self._lines = islice(lines, skipped_count, None)
        self.number = skipped_count
        self.latest = self.row = ""

    def __iter__(self) -> Iterator[str]:
        for line in self._lines:
            self.number += 1
            self.latest = line
            self.row += line
            if len(self.row) > MAX_ROW_LENGTH:
                problem = f"the row is longer than {MAX_ROW_LENGTH:,} characters"
                raise BadLine(self.number, f"{problem}; check that all quotes are closed")
            if self.number > MAX_LINES:
                raise BadLine(self.number, f"a file may have {MAX_LINES:,} lines; split it")
            yield line


def read_lines(file: TextIO) -> Iterator[str]:
    """Yield the lines of a file, but never hold much more than MAX_ROW_LENGTH in memory."""
    return iter(partial(file.readline, MAX_ROW_LENGTH + 1), "")


def read_table(texts: Iterable[str]) -> Table:
    """Return the contents of a file, given its lines. Raises Stop if they are unclear."""
    # If several files have been concatenated, each may begin with a byte-order mark.
    texts = (text.removeprefix("\ufeff") for text in texts)
    first_lines = list(islice(texts, MAX_TITLE_LINES + 1))
    # A successful export has at least a header, so an empty file suggests that the export failed.
    if not first_lines:
        raise Stop("the file is empty; check the program that wrote it")

    separator, title_lines = find_layout(first_lines)
    lines = Lines(chain(first_lines, texts), title_lines)
    totals = TotalFinder()
    midnights = Midnights()
    amounts: dict[tuple[str, Start], int] = defaultdict(int)
    for name, start, count in parse_rows(lines, separator):
        totals.add(name, count, lines.number, lines.latest)
        midnights.add(name, start, lines.number)
        amounts[name, start] += count

    has_export_rows = totals.has_export_names and totals.row_count == len(amounts)
    may_be_export = has_export_rows and first_lines[0].startswith(EXPORT_HEADER)
    if not may_be_export:
        totals.refuse_totals()
    unfinished_line = "" if lines.latest.endswith("\n") else lines.latest
    return Table(amounts, midnights, may_be_export, unfinished_line)


def parse_rows(lines: Lines, separator: str) -> Iterator[Record]:
    """Yield a record for each row. Raises BadLine."""
    parse_row = parse_without_header
    is_first_row = True
    try:
        for cells in csv.reader(lines, delimiter=separator, skipinitialspace=True, strict=True):
            text, lines.row = lines.row, ""
            if not "".join(cells).strip():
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
                name = record[0]
                if name.endswith(" "):
                    refuse_padding(name, cells, text)
                if text != lines.latest and "\n" not in name:  # Nodes reject such a name.
                    refuse_stray_quote(cells, separator, parse_row)
                yield record
            is_first_row = False
    except UnicodeError:
        raise
    except (ValueError, csv.Error) as error:
        raise BadLine(lines.number, error) from None


def refuse_padding(name: str, cells: list[str], text: str) -> None:
    """Raise ValueError unless a name that ends in a space is in quotes in the `text` of its row.

    Otherwise the space may be only padding, as in "orders | 5".
    """
    cell = next(cell for cell in cells if unescape_formulas(cell) == name)
    if '"{}"'.format(cell.replace('"', '""')) not in text:
        raise ValueError(
            f"the name {quote_cell(name)} ends in a space; remove that, or put the name in quotes"
        )


def refuse_stray_quote(
    cells: list[str], separator: str, parse_row: Callable[[list[str]], Record]
) -> None:
    """Raise ValueError if a cell with line breaks seems to have swallowed other rows.

    By default, sqlite3 quotes nothing. So a text, such as a note, that begins with a quote swallows
    the later rows, up to a text that ends with one. The CSV reader takes these two rows for one, in
    which a has the count 7:

        name,note,count
        a,"Great, thanks,5
        b,monitor 15",7

    A valid cell may have line breaks too. So a cell is refused only if the line before a break
    (`upper`) could end this row, and the line after it (`lower`) could begin another.
    """

    def is_row(values: list[str]) -> bool:
        try:
            parse_row(values)
        except ValueError:
            return False
        return True

    for column, cell in enumerate(cells):
        for upper, lower in pairwise(line.split(separator) for line in cell.split("\n")):
            if len(lower) <= column or not is_row(lower[: column + 1] + cells[column + 1 :]):
                continue
            # To end this row, `upper` has to supply `width` cells, but unquoted separators may have
            # split it into more pieces. A *shift* skips that many pieces, as parts of this column's
            # text: above, a shift of 1 skips "Great", and finds the count 5. The extra pieces may
            # instead belong to a later column, so try the smaller shifts too. The exception is the
            # first column, where they would find a name and a count in an ordinary sentence, such
            # as "Paid Tuesday, January 5, 2027, by card".
            width = len(cells) - column
            last_shift = max(0, len(upper) - width)
            shifts = range(last_shift + 1) if column else [last_shift]
            if any(is_row(cells[:column] + upper[shift : shift + width]) for shift in shifts):
                raise ValueError(
                    "a quote on an earlier line makes one cell of what looks like several rows;"
                    " remove the columns other than name, start and count"
                )


def describe_unknown_header(line: str) -> str:
    return (
        f"{quote_cell(line.strip())} is neither a row nor a known header;"
        " call the columns name and count, and for counters with windows also start"
    )
