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
from ..failures import Stop
from ..output import show_progress
from .checking import Window, WindowFinder
from .rejections import HOW_TO_SET, Rejections, describe_row, warn_of_rejections

ZERO_DIGITS = str.maketrans("123456789", "000000000")


def add_up_windows(counters: Counters, accepted: list[Row], rejections: Rejections) -> list[Row]:
    """Return one row for each window, or stop if a window has a rejected row too."""
    suspects = list_suspects(accepted, rejections)
    names = list_mixed_names(accepted) | {row.name for row in suspects}

    finder = WindowFinder(counters)
    sums: dict[Window, Row] = {}
    with show_progress("Comparing the windows of the rows"):
        for row in accepted:
            if row.name in names:
                window = finder.find(row)
                earlier_amount = sums[window].amount if window in sums else 0
                sums[window] = row._replace(amount=earlier_amount + row.amount)

        for suspect in suspects:
            try:
                if finder.find(suspect) in sums:
                    warn_of_rejections(rejections)
                    window_of = f"the window of {describe_row(suspect)}"
                    raise Stop(f"{window_of} would be set without its rejected rows", *HOW_TO_SET)
            except Refused as error:
                if error.status != HTTPStatus.BAD_REQUEST:  # A row with a bad time has no window.
                    raise
    return [row for row in accepted if row.name not in names] + list(sums.values())


def list_mixed_names(accepted: list[Row]) -> set[str]:
    """Return the counters of which two accepted rows may share a window, without any request."""
    # Each row is at the start of its window, so two that share a window differ in their format.
    formats = {row.at: str(row.at).translate(ZERO_DIGITS) for row in accepted}
    formats_by_name = defaultdict(set)
    for row in accepted:
        if row.at:
            formats_by_name[row.name].add(formats[row.at])
    return {name for name, used in formats_by_name.items() if len(used) > 1}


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
