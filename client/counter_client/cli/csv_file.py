"""Reads and validates the CSV file of `counter import`."""

import csv
import hashlib
import io
import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from functools import lru_cache
from typing import NamedTuple

from ..names import WindowSpec, series_name, unescape_formulas, window_spec
from ..times import DAY_S, is_future, parse_span

HEADER = ["name", "start", "count"]
SHORT_HEADER = ["name", "count"]
MAX_AMOUNT = 2**53 - 1
COMPACT_DATE = re.compile(r"[0-9]{4,8}(\.[0-9]+)?")  # it would be read as a Unix time before 1974


class Row(NamedTuple):
    """The count of a plain counter, or of the window that starts at Unix time `start`."""

    number: int  # from 1, in the order of `CsvFile.rows`
    name: str
    start: int | None
    amount: int


class CsvFile:
    """The contents of a file, in which all lines for one counter or window make up one row.

    Attributes:
        digest: Identifies the file's bytes.
        names: Maps each name, as the file spells it, to the result of `series_name`.
        amounts: The sum for each window's start and series name. Plain counters are under None.
        problems: A message for each invalid line.

    Raises:
        ValueError: The file is not CSV. The message says what to do.
    """

    def __init__(self, content: bytes, now: float) -> None:
        check_is_text(content)
        self.digest = hashlib.sha256(content).hexdigest()[:24]
        self.names: dict[str, str] = {}
        self.amounts: defaultdict[int | None, Counter[str]] = defaultdict(Counter)
        self.problems: list[str] = []
        for number, line in enumerate(io.TextIOWrapper(io.BytesIO(content), "utf-8-sig"), start=1):
            try:
                [cells] = csv.reader([line])
                if line.strip() and list(map(str.lower, cells)) not in (HEADER, SHORT_HEADER):
                    self._add(*parse_line(cells, now))
            except (ValueError, csv.Error) as error:
                self.problems.append(f"line {number}, {line.strip()[:60]}: {error}")

    def _add(self, name: str, start: int | None, amount: int) -> None:
        if name not in self.names:
            self.names[name] = series_name(name)
        amounts, series = self.amounts[start], self.names[name]
        if abs(amounts[series] + amount) > MAX_AMOUNT:
            raise ValueError("a count must be between -(2**53-1) and 2**53-1")
        amounts[series] += amount

    def __len__(self) -> int:
        return sum(map(len, self.amounts.values()))

    def rows(self) -> Iterator[Row]:
        """Yield the rows, grouped by start. The same file always gives the same order."""
        number = 0
        for start, amounts in self.amounts.items():
            for name, amount in amounts.items():
                number += 1
                yield Row(number, name, start, amount)


def check_is_text(content: bytes) -> None:
    """Raise ValueError, saying what to do, unless a file could be CSV in UTF-8."""
    if content.startswith(b'{"format"'):
        raise ValueError("this is a backup, not CSV; load it with `counter_server.py restore`")
    if content.startswith(b"SQLite format"):
        raise ValueError("this is a database, not CSV; a node opens its data file with --data")
    try:
        is_text = "\0" not in content.decode()
    except UnicodeDecodeError:
        is_text = False
    if not is_text:
        raise ValueError("this file is binary or in another encoding; save it as CSV in UTF-8")


def parse_line(cells: list[str], now: float) -> tuple[str, int | None, int]:
    """Return a line's name, window start and count. Raises ValueError if it is malformed."""
    if len(cells) == len(SHORT_HEADER):
        cells = [cells[0], "", cells[1]]
    if len(cells) != len(HEADER) or not cells[0]:
        raise ValueError("expected NAME,START,COUNT or NAME,COUNT")
    name, start, count = unescape_formulas(cells[0]), cells[1].strip(), cells[2].strip()
    if not count.removeprefix("-").isdecimal():
        raise ValueError("COUNT must be an integer")
    spec = window_spec(name)
    if spec and not start:
        raise ValueError("a windowed counter needs NAME,START,COUNT")
    if start and not spec:
        raise ValueError("START requires a windowed counter, such as NAME@1d")
    return name, parse_start(start, spec, now) if spec else None, int(count)


@lru_cache(maxsize=4096)
def parse_start(text: str, spec: WindowSpec, now: float) -> int:
    """Return the start of the window that a line's time falls in. Raises ValueError."""
    if COMPACT_DATE.fullmatch(text):
        raise ValueError("START needs hyphens, as in 2026-11-03, or 2026-01 for a year or a month")
    span = parse_span(text)
    start = spec.start(span[0])
    if spec.start(span[-1]) != start:
        raise ValueError(f"START spans several windows of {spec.kind}")
    if spec.is_whole_days:  # it may be an exported local day, which can be ahead of UTC
        span = range(start, start + DAY_S)
    if is_future(span, now):
        raise ValueError("START is in the future")
    return start
