"""Finds out how an imported file is laid out: its separator, its header and its columns.

    Views by day;;             a title, which is skipped
    Count;Name;Start;Note      the header, which names the columns in any order
    7;views@1d;2026-12-03;new  a row

A file without a header has the rows NAME,COUNT or NAME,START,COUNT.
"""

import contextlib
import csv
import re

from ...names import has_windows
from ..failures import Stop
from .cells import Start, parse_count, parse_name, parse_start, quote_cell

SEPARATORS = ",;\t|"  # Commas come first, so that a name in a file with commas may have ; or |.
SEPARATOR_LINE = re.compile(r'"?sep=(?P<separator>[,;\t|])"?[,;\s]*', re.IGNORECASE)  # for Excel
COLUMN_NAMES = ("name", "start", "count")
# Even if JSON takes 12 bytes for each of its characters, such a row fits in one request.
MAX_NAME_AND_START_LENGTH = 5000

NUMBER = re.compile(r"[-+]?[0-9][0-9.,'_ ]*([eE][-+]?[0-9]+)?")
WINDOW = re.compile(r"@[0-9]+(mo|[smhdw])\b")
# A line whose comma may be a part of the count. Files with semicolons use it as a decimal mark, as
# in hours;7,50. After a bar it is suspect only in orders|1,200 or orders|12,00, not in api|200,17.
COMMA_IN_COUNT = {
    ";": re.compile(r"[^,]*; *[-+]?[0-9][0-9.'\s]*(,[0-9]+)+\s*"),
    "|": re.compile(r"[^,]*\| *[-+]?[0-9][0-9.]*(,0+|(,[0-9]{3})+)\s*"),
}
UNQUOTED_THOUSANDS = "a count such as 1,200 must be written as 1200"

Record = tuple[str, Start, int]  # The name, start and count in one row of the file.


class BadLine(Stop):
    """Raised with a line's number, and the reason why the file cannot be imported."""

    def __init__(self, number: int, problem: object) -> None:
        super().__init__(f"line {number}: {problem}")


def find_layout(lines: list[str]) -> tuple[str, int]:
    """Return a file's separator, and how many of its first `lines` are a title. Raises BadLine."""
    declared = SEPARATOR_LINE.fullmatch(lines[0])
    separators = declared["separator"] if declared else SEPARATORS
    first = 1 if declared else 0

    for index, line in enumerate(lines[first:], start=first):
        separator = choose_separator(line, separators)
        if is_header(split(line, separator)):
            require_titles(lines[:index])
            return separator, index

    rows = [line for line in lines[first:] if line.strip(f'{SEPARATORS}" \n')] or lines[-1:]
    for other, comma_in_count in COMMA_IN_COUNT.items():
        if not declared and all(map(comma_in_count.fullmatch, rows)):
            raise BadLine(
                lines.index(rows[0]) + 1,
                f"{quote_cell(rows[0].strip())} may be separated by commas or by '{other}';"
                f" add a header that shows which: name,count or name{other}count",
            )
    return choose_separator(rows[0], separators), first


def choose_separator(line: str, separators: str) -> str:
    """Return the first separator that makes a line a header or a row, or else its most common."""
    for separator in separators:
        cells = split(line, separator)
        if is_header(cells):
            return separator
        with contextlib.suppress(ValueError):
            parse_without_header(cells)
            return separator
    return max(separators, key=line.count)


def split(line: str, separator: str) -> list[str]:
    """Return the cells of a single line, or [] if it is not CSV."""
    try:
        return next(csv.reader([line], delimiter=separator, skipinitialspace=True))
    except csv.Error:
        return []


def require_titles(lines: list[str]) -> None:
    """Raise BadLine if one of the lines above the header may be data, which must not be skipped."""
    for number, line in enumerate(lines, start=1):
        if WINDOW.search(line) or any(has_count(split(line, each)) for each in SEPARATORS):
            raise BadLine(
                number,
                f"{quote_cell(line.strip())} looks like data, but is above the header;"
                " move it below the header, or remove it",
            )


def has_count(cells: list[str]) -> bool:
    """Return whether there is a number beside some other value."""
    values = [cell.strip() for cell in cells if cell.strip()]
    return len(values) > 1 and any(map(NUMBER.fullmatch, values))


def is_header(cells: list[str]) -> bool:
    return {"name", "count"} <= set(list_labels(cells))


def list_labels(cells: list[str]) -> list[str]:
    return [cell.strip('" \t').lower() for cell in drop_empty_end(cells)]


def drop_empty_end(cells: list[str]) -> list[str]:
    """Return the cells without the empty ones that trailing separators leave."""
    end = len(cells)
    while end and not cells[end - 1].strip():
        end -= 1
    return cells[:end]


class Header:
    """A file's columns, given cells for which is_header() is true. Raises ValueError."""

    def __init__(self, cells: list[str]) -> None:
        labels = list_labels(cells)
        for label in COLUMN_NAMES:
            if labels.count(label) > 1:
                raise ValueError(f"the header has several columns called {label}; keep only one")

        self._labels = labels
        self._width = len(cells)  # Unlike the labels, this includes any empty cells at the end.
        self._name = labels.index("name")
        self._start = labels.index("start") if "start" in labels else None
        self._count = labels.index("count")

    def parse_row(self, cells: list[str]) -> Record:
        """Parse a row below this header. Raises ValueError."""
        if len(cells) > len(self._labels) and self._has_extra_values(cells):
            raise ValueError(
                f"the row has {len(cells)} values, but the header has {len(self._labels)};"
                f" {UNQUOTED_THOUSANDS}, and a name with a separator needs quotes"
            )
        if len(cells) == 2 and tuple(self._labels[:3]) == COLUMN_NAMES:
            return parse_without_header(cells)  # Someone has appended NAME,COUNT to an export.

        try:
            name, count = cells[self._name], cells[self._count]
        except IndexError:
            problem = f"the row has only {len(cells)} of the {len(self._labels)} columns"
            raise ValueError(f"{problem}; complete it, or remove it") from None
        start = cells[self._start] if self._start is not None and self._start < len(cells) else ""
        return parse_record(name, start, count)

    def _has_extra_values(self, cells: list[str]) -> bool:
        if len(drop_empty_end(cells)) > len(self._labels):
            return True
        # An extra cell that is empty is usually a trailing separator. But under the header
        # name,count,note, the row a,1,200, may be a count of 1,200 with an empty note.
        return len(cells) > self._width and self._labels[-1] not in COLUMN_NAMES


def parse_without_header(cells: list[str]) -> Record:
    """Parse a row of a file that has no header. Raises ValueError."""
    match drop_empty_end(cells):
        case [name, count]:
            return parse_record(name, "", count)
        case [name, start, count] | [name, start, count, "true" | "false"]:
            return parse_record(name, start, count)  # An export's fourth column is `exact`.
        case [_, _, *_, last] if last.isdecimal():
            raise ValueError(f"the row has more values than NAME,START,COUNT; {UNQUOTED_THOUSANDS}")
        case _:
            raise ValueError(
                "expected NAME,COUNT or NAME,START,COUNT, or a header that names those columns"
            )


def parse_record(name_cell: str, start_cell: str, count_cell: str) -> Record:
    """Parse the three values of a row. Raises ValueError."""
    if len(name_cell) + len(start_cell) > MAX_NAME_AND_START_LENGTH:
        raise ValueError(
            f"the name or the start of {quote_cell(name_cell)} is too long; shorten it"
        )

    name = parse_name(name_cell)
    start = parse_start(start_cell)
    needs_start = has_windows(name)
    if needs_start and not start.time:
        raise ValueError(
            f"{quote_cell(name)} has windows, so it needs a start such as 2026-12-03 and a count;"
            " a header must call those columns start and count"
        )
    count = parse_count(count_cell)
    if start.time and not needs_start:
        advice = "append one such as @1d to the name, or leave the start empty"
        if len(start.time) <= len("-999") and NUMBER.fullmatch(start.time):
            advice = UNQUOTED_THOUSANDS
        raise ValueError(
            f"{quote_cell(name)} has the start {quote_cell(start_cell)}, but no window; {advice}"
        )
    return name, start, count
