"""Keeps `import --set` from overwriting a window with only a part of its rows.

A node sets a window to the sum of its rows in one batch. Two things could leave out a row:

1. The row is rejected, and --skip-rejected skips it. Suppose that a file has 24 hourly rows for
   each day of a daily counter. A node sets a window only from a row at its start, so it rejects 23
   of them, and the day would be set to the count of its first hour.
2. The row is in another batch, which overwrites the first. Rows with the same start have already
   been added up, but one row may give the start as a date, and another as a Unix time.

Only the nodes know the calendar and the time zone, so this module asks them for a row's window.
"""

from collections import defaultdict
from http import HTTPStatus

from ...client import Counters
from ...errors import Refused
from ...names import has_windows, is_unique
from ...problems import Problem
from ...values import AnyRow, Row
from ..output import Stop, show_progress
from .checking import Window, WindowFinder
from .rejections import (
    HOW_TO_CORRECT,
    ONE_ROW_PER_WINDOW,
    Rejections,
    describe_row,
    warn_of_rejections,
)

ZERO_DIGITS = str.maketrans("123456789", "000000000")


def add_up_shared_windows(counters: Counters, rows: list[Row]) -> list[Row]:
    """Return one row for each window, given rows that the nodes accept."""
    # Each row is at the start of its window, so two that share a window differ in their format.
    formats = {row.at: str(row.at).translate(ZERO_DIGITS) for row in rows}
    formats_by_name = defaultdict(set)
    for row in rows:
        if row.at:
            formats_by_name[row.name].add(formats[row.at])
    mixed_names = {name for name, used in formats_by_name.items() if len(used) > 1}

    finder = WindowFinder(counters)
    sums: dict[Window, Row] = {}
    with show_progress("Comparing the windows of the rows"):
        for row in rows:
            if row.name in mixed_names:
                window = finder.find(row)
                earlier_amount = sums[window].amount if window in sums else 0
                sums[window] = row._replace(amount=earlier_amount + row.amount)
    return [row for row in rows if row.name not in mixed_names] + list(sums.values())


def refuse_partly_rejected_windows(
    counters: Counters, accepted: list[Row], rejections: Rejections
) -> None:
    """Stop if a rejected row is in the same window as a row that would be set."""
    with show_progress("Comparing the rejected rows with the others"):
        row = find_partly_rejected_window(counters, accepted, rejections)
    if row:
        warn_of_rejections(rejections)
        raise Stop(
            f"the window of {describe_row(row)} would be set without its rejected rows",
            ONE_ROW_PER_WINDOW,
            HOW_TO_CORRECT,
        )


def find_partly_rejected_window(
    counters: Counters, accepted: list[Row], rejections: Rejections
) -> AnyRow | None:
    """Return the first rejected row that shares its window with an accepted row, or None."""
    suspects = list_suspects(accepted, rejections)
    names = {row.name for row in suspects}

    finder = WindowFinder(counters)
    windows_to_set = {finder.find(row) for row in accepted if row.name in names}
    for row in suspects:
        try:
            if finder.find(row) in windows_to_set:
                return row
        except Refused as error:
            if error.status != HTTPStatus.BAD_REQUEST:  # A row with a bad time has no window.
                raise
    return None


def list_suspects(accepted: list[Row], rejections: Rejections) -> list[AnyRow]:
    """Return the rejected rows that may share a window with an accepted row, without any request.

    A row whose window has expired is left out, since no row of that window is accepted.
    """
    names = {row.name for row in accepted if has_windows(row.name) and not is_unique(row.name)}
    return [
        row
        for row, reason in rejections.items()
        if row.name in names and reason.type != Problem.WINDOW_EXPIRED
    ]
