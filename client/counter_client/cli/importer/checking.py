"""Asks the nodes about an import's rows, without changing anything."""

from collections.abc import Iterable
from datetime import datetime
from http import HTTPStatus
from typing import Literal, NoReturn

from ...client import Counters
from ...errors import Refused
from ...names import MAX_NAME_BYTES, common_prefix, strip_window
from ...problems import Problem
from ...values import AnyRow, Reason, Row
from ..csv_format.midnights import Midnights
from ..output import NOTHING_IMPORTED, ExitStatus, fail, show_progress
from ..transfer import check_batch
from ..windows import CALENDAR_UNITS
from .key import ImportKey
from .rejections import HOW_TO_CORRECT, Rejections

Window = tuple[str, datetime]  # A counter's name, and the start of one of its windows.


class WindowFinder:
    """Finds the windows of rows, with one request for each distinct width and time."""

    def __init__(self, counters: Counters) -> None:
        self._counters = counters
        self._starts: dict[tuple[str, object], datetime] = {}

    def find(self, row: AnyRow) -> Window:
        _base_name, _, suffix = row.name.partition("@")
        if (suffix, row.at) not in self._starts:
            [(start, _count)] = self._counters.windows(row.name, at=row.at)
            self._starts[suffix, row.at] = start
        return row.name, self._starts[suffix, row.at]


def find_existing_counters(
    counters: Counters, names: Iterable[str], *, fresh: bool | Literal["active"] = True
) -> list[str]:
    """Return the cluster's counters that have one of the names, with any window."""
    base_names = set(map(strip_window, names))
    if not base_names:
        return []

    def search(prefix: str) -> list[str]:
        candidates = counters.counts(prefix, fresh=fresh)
        return [name for name, _count in candidates if strip_window(name) in base_names]

    try:
        return search(common_prefix(base_names)[:MAX_NAME_BYTES])
    except Refused as error:
        if error.status != HTTPStatus.BAD_REQUEST:
            raise
        # A node refuses a prefix that only invalid names have. Go on, so that each row is listed.
        return search("")


def fail_because_counters_exist(names: list[str], key: ImportKey, *, is_rerun: bool) -> NoReturn:
    """Exit with advice. `is_rerun` says that an earlier run has used the key for the same rows."""
    problem = f"counters that exist already: {len(names):,}, such as {names[0]}"
    if is_rerun:
        fail(
            ExitStatus.REFUSED,
            problem,
            f"{NOTHING_IMPORTED}, but an earlier run has imported some or all of these rows",
            f"to add any that are missing, run the same command with {key.options}",
        )
    fail(
        ExitStatus.REFUSED,
        problem,
        f"{NOTHING_IMPORTED}; if the rows are new, run the same command with {key.options}",
        f"rows that you have imported before would then count twice; {HOW_TO_CORRECT}",
        "or use --set to replace the file's windows, which erases any counts from other sources",
    )


def find_rejections(
    counters: Counters, row_batches: list[list[AnyRow]], *, replace: bool
) -> Rejections:
    """Return the rows that the nodes would reject. `replace` is the option --set."""
    row_count = sum(map(len, row_batches))
    rejections: Rejections = {}
    # A million expired rows all have the same reason, whose copies would take most of the memory.
    reasons: dict[Reason, Reason] = {}
    with show_progress(f"Checking {row_count:,} rows", row_count) as advance:
        for batch in row_batches:
            for row, reason in check_batch(counters, batch, replace=replace):
                rejections[row] = reasons.setdefault(reason, reason)
            advance(len(batch))
    return rejections


def fail_if_midnights_move(counters: Counters, rows: Iterable[Row], midnights: Midnights) -> None:
    """Exit if a row at midnight is in one window as an instant, and in another as a date.

    The nodes must have accepted the rows, which have their instants.
    """
    finder = WindowFinder(counters)

    def moves(row: Row, date: str) -> bool:
        _name, start = window = finder.find(row)
        if start.date().isoformat() == date:
            return False
        try:
            return finder.find(row._replace(at=date)) != window
        except Refused as error:
            if error.type == Problem.WINDOW_EXPIRED:
                return True  # Only the date can have such a window.
            raise

    with show_progress("Comparing the rows with the cluster's time zone"):
        for row in rows:
            date = midnights.dates.get(row.at)
            if date and row.name.endswith(CALENDAR_UNITS) and moves(row, date):
                fail(ExitStatus.REFUSED, midnights.describe_ambiguity(), NOTHING_IMPORTED)
