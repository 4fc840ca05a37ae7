"""Lists the rows that nodes reject, with the advice that suits their reasons."""

import sys
from typing import NoReturn

from ...problems import Problem
from ...values import AnyRow, Reason, Rejection
from ..output import NOTHING_IMPORTED, ExitStatus, excerpt, fail, is_terminal, warn

MAX_SHOWN_AT_TERMINAL = 20
MAX_REASON_LENGTH = 600  # A reason may quote the row's name.

ADVICE_BY_PROBLEM: dict[str, str] = {
    Problem.COUNTERS_FULL: "raise the nodes' --max-counters",
    Problem.WINDOWS_FULL: "raise the nodes' --max-windows",
    Problem.NOT_ALLOWED: "remove those rows, or use a token that may write them",
}
CORRECT_THE_FILE = "correct the file"
IF_IMPORTED_BEFORE = "if you have imported this file before, import only the rejected rows instead"
HOW_TO_CORRECT_EVENTS = (
    "--set needs one row for each window; to correct an imported file that has several, "
    "add a file of only the differences, such as a row with 1 to change 10 to 11"
)


def fail_because_rows_are_rejected(
    rejections: list[Rejection], *, add: bool, replace: bool, can_skip: bool
) -> NoReturn:
    """List the rejected rows, and exit with the advice that suits their reasons."""
    remedies = sorted({choose_remedy(reason) for _row, reason in rejections})
    advice = " and ".join(remedies)
    if can_skip:
        advice += ", or use --skip-rejected"
    if add and CORRECT_THE_FILE in remedies:  # Under a new key, the other rows would count again.
        advice += f"; {IF_IMPORTED_BEFORE}"
    if replace and CORRECT_THE_FILE in remedies:
        advice += f"; {HOW_TO_CORRECT_EVENTS}"
    warn_of_rejections(rejections)
    fail(ExitStatus.REFUSED, f"{NOTHING_IMPORTED}; {advice}")


def choose_remedy(reason: Reason) -> str:
    if reason.type != Problem.WINDOW_EXPIRED:
        return ADVICE_BY_PROBLEM.get(reason.type, CORRECT_THE_FILE)
    # Raising --keep does not reopen a window that the nodes have already deleted. Only a node
    # knows whether that has happened, and it names the option only if it has not.
    return "raise the nodes' --keep" if "--keep" in reason else "remove the expired rows"


def fail_on_new_rejections(
    rejections: list[Rejection], skippable: set[AnyRow], advice: str
) -> None:
    """Exit if a node rejects any rows other than the skippable ones."""
    new_rejections = [(row, reason) for row, reason in rejections if row not in skippable]
    if new_rejections:
        total = f"rows rejected: {len(new_rejections):,}"
        fail(ExitStatus.MAY_HAVE_COUNTED, *map(describe_rejection, new_rejections), total, advice)


def warn_of_rejections(rejections: list[Rejection], rerun: str = "run the same command") -> None:
    """Print a line for each rejected row, or at a terminal for the first few, and their total.

    `rerun` says how to repeat the import, which may need more options once its counters exist.
    """
    if not rejections:
        return
    shown = rejections[:MAX_SHOWN_AT_TERMINAL] if is_terminal(sys.stderr) else rejections
    for rejection in shown:
        warn(describe_rejection(rejection))
    warn(f"rows rejected: {len(rejections):,}")
    if len(shown) < len(rejections):
        warn(f"to list them all, {rerun}, and append --dry-run 2> rejected.txt")


def describe_rejection(rejection: Rejection) -> str:
    row, reason = rejection
    return f"{describe_row(row)}: {excerpt(reason, MAX_REASON_LENGTH)}"


def describe_row(row: AnyRow) -> str:
    return excerpt(f"{row.name},{row.at or ''}")
