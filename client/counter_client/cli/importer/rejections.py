"""Lists the rows that nodes reject, with the advice that suits their reasons."""

import re
import sys
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import NoReturn

from ...problems import Problem
from ...values import AnyRow, Reason, Rejection
from ..failures import Stop, name_options
from ..output import excerpt, is_terminal, warn

MAX_SHOWN_AT_TERMINAL = 20
MAX_REASON_LENGTH = 600  # A reason may quote the row's name.
START_IN_REASON = re.compile("`at`|the time(?= must be )")  # A node's words for the column `start`.
NO_ROOM = (Problem.COUNTERS_FULL, Problem.WINDOWS_FULL)

ADVICE_BY_PROBLEM: dict[str, str] = {
    Problem.COUNTERS_FULL: "raise the nodes' --max-counters",
    Problem.WINDOWS_FULL: "raise the nodes' --max-windows",
    Problem.WINDOW_EXPIRED: "remove the expired rows, or follow the advice beside them",
    Problem.NOT_ALLOWED: "remove those rows, or use a token that may write them",
}
CORRECT_THE_FILE = "correct the file"
# A corrected file needs a new key, under which its other rows would count again.
IF_IMPORTED_BEFORE = "if you have imported this file before, import only the rejected rows instead"
HOW_TO_CORRECT = (
    "to correct an earlier import, run `counter diff IMPORTED.csv CORRECTED.csv`, without any"
    " skipped rows in IMPORTED.csv, and import its output with --add --key NEW-NAME"
)
HOW_TO_SET = ("--set needs one row for each window, dated at the window's start", HOW_TO_CORRECT)

Rejections = dict[AnyRow, Reason]


def refuse_rejected_rows(rejections: Rejections, notes: Sequence[str], can_skip: bool) -> NoReturn:
    """List the rejected rows, and stop with advice. The `notes` apply to correcting the file."""
    problems = {reason.type for reason in rejections.values()}
    remedies = sorted({ADVICE_BY_PROBLEM.get(problem, CORRECT_THE_FILE) for problem in problems})
    advice = " and ".join(remedies)
    if can_skip:
        advice += ", or use --skip-rejected"

    warn_of_rejections(rejections, are_skipped=False)
    raise Stop(advice, *notes) if CORRECT_THE_FILE in remedies else Stop(advice)


def warn_of_rejections(
    rejections: Rejections, rerun: str = "run the same command", *, are_skipped: bool = True
) -> None:
    """Print a line for each rejected row, or at a terminal for the first few, and their total.

    Args:
        rerun: How to repeat the import, which may need more options once its counters exist.
        are_skipped: The user has to load the rows later. Otherwise, those without room get no line.
    """
    listed = (each for each in rejections.items() if are_skipped or each[1].type not in NO_ROOM)
    has_listed_all = warn_of_each(map(describe_rejection, listed))
    for reason in {reason for reason in rejections.values() if reason.type in NO_ROOM}:
        warn(excerpt(reason, MAX_REASON_LENGTH))
    if rejections:
        warn(f"rows rejected: {len(rejections):,}")
    if not has_listed_all:
        warn(f"to list them all, {rerun}, and append --dry-run 2> rejected.txt")


def warn_of_each(messages: Iterator[str]) -> bool:
    """Print all of the messages, or at a terminal the first few. Return whether that was all."""
    for message in islice(messages, MAX_SHOWN_AT_TERMINAL if is_terminal(sys.stderr) else None):
        warn(message)
    return next(messages, None) is None


def describe_rejection(rejection: Rejection) -> str:
    row, reason = rejection
    text = "no room" if reason.type in NO_ROOM else excerpt(reason, MAX_REASON_LENGTH)
    return f"{describe_row(row)}: {name_options(START_IN_REASON.sub('the start', text))}"


def describe_row(row: AnyRow) -> str:
    return excerpt(f"{row.name},{row.at or ''}")
