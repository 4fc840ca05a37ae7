"""Lists the rows that nodes reject, with the advice that suits their reasons."""

import re
import sys
from collections.abc import Container, Iterable
from itertools import islice
from typing import NoReturn

from ...errors import Refused
from ...problems import Problem
from ...values import AnyRow, Reason, Rejection
from ..base import name_options
from ..bulk.runner import Stop
from ..output import NOTHING_IMPORTED, excerpt, is_terminal, warn

MAX_SHOWN_AT_TERMINAL = 20
MAX_REASON_LENGTH = 600  # A reason may quote the row's name.
START_IN_REASON = re.compile("`at`|the time(?= must be )")  # A node's words for the column `start`.

ADVICE_BY_PROBLEM: dict[str, str] = {
    Problem.COUNTERS_FULL: "raise the nodes' --max-counters",
    Problem.WINDOWS_FULL: "raise the nodes' --max-windows",
    Problem.WINDOW_EXPIRED: "remove the expired rows, or follow the advice beside them",
    Problem.NOT_ALLOWED: "remove those rows, or use a token that may write them",
}
CORRECT_THE_FILE = "correct the file"
IF_IMPORTED_BEFORE = "if you have imported this file before, import only the rejected rows instead"
HOW_TO_CORRECT = (
    "to correct an earlier import, run `counter diff IMPORTED.csv CORRECTED.csv`, without any"
    " skipped rows in IMPORTED.csv, and import its output with --add --key NEW-NAME"
)
ONE_ROW_PER_WINDOW = "--set needs one row for each window, dated at the window's start"

Rejections = dict[AnyRow, Reason]


def refuse_rejected_rows(
    rejections: Rejections, *, add: bool, replace: bool, can_skip: bool
) -> NoReturn:
    """List the rejected rows, and stop with the advice that suits their reasons."""
    problems = {reason.type for reason in rejections.values()}
    remedies = sorted({ADVICE_BY_PROBLEM.get(problem, CORRECT_THE_FILE) for problem in problems})
    advice = " and ".join(remedies)
    if can_skip:
        advice += ", or use --skip-rejected"

    notes = []
    if CORRECT_THE_FILE in remedies:
        if add:  # Under a new key, the other rows would count again.
            notes = [IF_IMPORTED_BEFORE]
        if replace:
            notes = [ONE_ROW_PER_WINDOW, HOW_TO_CORRECT]
    warn_of_rejections(rejections)
    raise Stop(f"{NOTHING_IMPORTED}; {advice}", *notes)


def refuse_new_rejections(rejections: list[Rejection], skippable: Container[AnyRow] = ()) -> None:
    """If a node rejects any rows other than the skippable ones, list them and raise `Refused`."""
    new_rejections = [(row, reason) for row, reason in rejections if row not in skippable]
    for rejection in new_rejections:
        warn(describe_rejection(rejection))
    if new_rejections:
        raise Refused(f"rows rejected: {len(new_rejections):,}")


def warn_of_rejections(rejections: Rejections, rerun: str = "run the same command") -> None:
    """Print a line for each rejected row, or at a terminal for the first few, and their total.

    `rerun` says how to repeat the import, which may need more options once its counters exist.
    """
    if not rejections:
        return
    shown_count = warn_of_each(map(describe_rejection, rejections.items()))
    warn(f"rows rejected: {len(rejections):,}")
    if shown_count < len(rejections):
        warn(f"to list them all, {rerun}, and append --dry-run 2> rejected.txt")


def warn_of_each(messages: Iterable[str]) -> int:
    """Print all of the messages, or at a terminal the first few. Return how many were printed."""
    shown_count = 0
    for message in islice(messages, MAX_SHOWN_AT_TERMINAL if is_terminal(sys.stderr) else None):
        warn(message)
        shown_count += 1
    return shown_count


def describe_rejection(rejection: Rejection) -> str:
    row, reason = rejection
    text = START_IN_REASON.sub("the start", excerpt(reason, MAX_REASON_LENGTH))
    return f"{describe_row(row)}: {name_options(text)}"


def describe_row(row: AnyRow) -> str:
    return excerpt(f"{row.name},{row.at or ''}")
