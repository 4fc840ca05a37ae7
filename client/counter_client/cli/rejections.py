"""What the import commands do about the rows that nodes reject: list them, advise, or refuse.

`import --skip-rejected` leaves such rows out. With --set, that can destroy counts. Suppose that a
file has 24 hourly rows for each day of a daily counter. A node sets a window only from a row at its
start, so it rejects 23 of them, and the day would be set to the count of its first hour.
"""

import sys
from collections.abc import Iterable
from http import HTTPStatus
from typing import NoReturn

from ..client import Counters
from ..errors import Refused
from ..names import has_windows, is_unique, strip_window
from ..values import AnyRow, Rejection
from .output import NOTHING_IMPORTED, ExitStatus, fail, is_terminal, show_progress, warn

MAX_SHOWN_AT_TERMINAL = 20

WINDOW_EXPIRED = "/problems/window-expired"
ADVICE_BY_PROBLEM = {
    WINDOW_EXPIRED: "raise the nodes' --keep",
    "/problems/counters-full": "raise the nodes' --max-counters",
    "/problems/windows-full": "raise the nodes' --max-windows",
    "/problems/not-allowed": "use a token that may write those counters",
}
CORRECT_THE_FILE = "correct the file"
IF_IMPORTED_BEFORE = "if you have imported this file before, import only the rejected rows instead"
HOW_TO_CORRECT_EVENTS = (
    "--set needs one row for each window; to correct an imported file that has several, "
    "use --add with a file of only the differences, such as a row with 1 to change 10 to 11"
)

Window = tuple[str, int]  # When a window starts, and how many seconds it lasts.


def fail_because_rows_are_rejected(
    rejections: list[Rejection], *, add: bool, replace: bool, can_skip: bool
) -> NoReturn:
    """List the rejected rows, and exit with the advice that suits their reasons."""
    problems = {reason.type for _row, reason in rejections}
    remedies = sorted({ADVICE_BY_PROBLEM.get(problem, CORRECT_THE_FILE) for problem in problems})
    advice = " and ".join(remedies)
    if can_skip:
        advice += ", or use --skip-rejected"
    if add and CORRECT_THE_FILE in remedies:  # The other rows of an edited file would count again.
        advice += f"; {IF_IMPORTED_BEFORE}"
    if replace and CORRECT_THE_FILE in remedies:
        advice += f"; {HOW_TO_CORRECT_EVENTS}"
    warn_of_rejections(rejections, replace=replace)
    fail(ExitStatus.REFUSED, f"{NOTHING_IMPORTED}; {advice}")


def fail_on_new_rejections(
    rejections: list[Rejection], skippable: set[AnyRow], advice: str
) -> None:
    """Exit if a node rejects any rows other than the skippable ones."""
    new_rejections = [(row, reason) for row, reason in rejections if row not in skippable]
    if new_rejections:
        total = f"rows rejected: {len(new_rejections):,}"
        fail(ExitStatus.MAY_HAVE_COUNTED, *map(describe_row, new_rejections), total, advice)


def warn_of_rejections(rejections: list[Rejection], *, replace: bool) -> None:
    """Print a line for each rejected row, or at a terminal for the first few, and their total."""
    if not rejections:
        return
    shown = rejections[:MAX_SHOWN_AT_TERMINAL] if is_terminal(sys.stderr) else rejections
    for rejection in shown:
        warn(describe_row(rejection))
    warn(f"rows rejected: {len(rejections):,}")
    if len(shown) < len(rejections):
        mode = "--set" if replace else "--add"  # One of them is needed once the counters exist.
        warn(f"to list them all, repeat the command with {mode} --dry-run 2> rejected.txt")


def describe_row(rejection: Rejection) -> str:
    row, reason = rejection
    return f"{row.name},{row.at or ''}: {reason}"


def fail_if_a_window_is_partly_rejected(
    counters: Counters, rows: Iterable[AnyRow], rejections: list[Rejection]
) -> None:
    """For --set, exit if a rejected row is in the same window as a row that would be set."""
    with show_progress("Comparing the rejected rows with the others"):
        row = find_partly_rejected_window(counters, rows, rejections)
    if row:
        warn_of_rejections(rejections, replace=True)
        fail(
            ExitStatus.REFUSED,
            f"the window of {row.name},{row.at or ''} would be set without its rejected rows",
            f"{NOTHING_IMPORTED}; {HOW_TO_CORRECT_EVENTS}",
        )


def find_partly_rejected_window(
    counters: Counters, rows: Iterable[AnyRow], rejections: list[Rejection]
) -> AnyRow | None:
    """Return the first rejected row that shares its window with an accepted row, or None."""
    windows_by_time: dict[tuple[str, object], Window] = {}  # by suffix and time

    def locate(row: AnyRow) -> tuple[str, Window]:
        """Ask a node for a row's window, since only the nodes know the calendar and time zone."""
        name, _, suffix = row.name.partition("@")
        if (suffix, row.at) not in windows_by_time:
            window = counters._read_counter(row.name, at=row.at)["window"]
            windows_by_time[suffix, row.at] = window["start"], window["seconds"]
        return name, windows_by_time[suffix, row.at]

    suspects, accepted = select_mixed_counters(rows, rejections)
    windows_to_set = {locate(row) for row in accepted}
    for row in suspects:
        try:
            if locate(row) in windows_to_set:
                return row
        except Refused as error:
            if error.status != HTTPStatus.BAD_REQUEST:  # A row with a bad time has no window.
                raise
    return None


def may_share_windows(rows: Iterable[AnyRow], rejections: list[Rejection]) -> bool:
    """Return whether any counter has both rejected and accepted rows. This makes no request."""
    suspects, _accepted = select_mixed_counters(rows, rejections)
    return bool(suspects)


def select_mixed_counters(
    rows: Iterable[AnyRow], rejections: list[Rejection]
) -> tuple[list[AnyRow], list[AnyRow]]:
    """Return the rejected and the accepted rows of the counters that have both kinds.

    Only these rows can share a window with a row of the other kind. A row whose window has expired
    is left out, since no row of that window is accepted.
    """
    suspects = [
        row
        for row, reason in rejections
        if has_summed_windows(row) and reason.type != WINDOW_EXPIRED
    ]
    rejected = {row for row, _reason in rejections}
    accepted = [row for row in rows if row not in rejected and has_summed_windows(row)]

    names = {strip_window(row.name) for row in suspects}
    names &= {strip_window(row.name) for row in accepted}
    return (
        [row for row in suspects if strip_window(row.name) in names],
        [row for row in accepted if strip_window(row.name) in names],
    )


def has_summed_windows(row: AnyRow) -> bool:
    """Return whether a row's counter has windows, in which several rows would add up."""
    return has_windows(row.name) and not is_unique(row.name)
