"""Writes the batches of an import, and reports what became of the rows.

The rows have been checked, but the earlier batches may fill a node. If the node then counted only
part of a batch, it would still record the idempotency key, and a second run would never add the
rest. So a batch is written atomically, unless it has rows to skip.
"""

import contextlib
import enum
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NoReturn

from ...client import Counters
from ...errors import Refused
from ...problems import Problem
from ...values import AnyRow, Rejection, Row
from ..output import (
    NOTHING_IMPORTED,
    ExitStatus,
    advise_retry,
    fail,
    print_write_result,
    show_progress,
    warn,
)
from ..transfer import check_batch, send_batch
from .checking import find_existing_counters
from .key import ImportKey
from .rejections import fail_on_new_rejections, warn_of_rejections

ADDED_EARLIER = (
    "an earlier run with the same key has added these rows, so they were not added again;"
    " use a new key only if they are new data, or if you have deleted their counts since"
)
HOW_TO_SET_SKIPPED = "to load the skipped rows, use --set again, with one row for each window"
HOW_TO_ADD_SKIPPED = (
    "to load the skipped rows, import a file with only those rows; "
    "adding an edited copy of the whole file under a new key would count the others twice"
)
SKIPPED_EARLIER = (
    "any rows that the earlier run skipped were left out again; if they are still missing, "
    "import a file with only those rows"
)


class RowFate(enum.Enum):
    """What happened to a row. Each value completes an output line such as "rows imported: 12"."""

    IMPORTED = "imported"
    ADDED_EARLIER = "added by an earlier run"
    # An earlier run sent this batch but skipped different rows, so each row's fate is unknown.
    ADDED_OR_SKIPPED_EARLIER = "that an earlier run added or skipped"
    SKIPPED = "skipped"


@dataclass
class Summary:
    """How many rows of a file had each outcome, and why the skipped rows were rejected."""

    outcomes: Counter[RowFate] = field(default_factory=Counter)
    skipped: list[Rejection] = field(default_factory=list)

    def record(self, outcome: RowFate, row_count: int, rejections: list[Rejection]) -> None:
        """Record the outcome of a batch. `row_count` includes its rejected rows."""
        if outcome is RowFate.ADDED_OR_SKIPPED_EARLIER:
            # Do not count any rows as skipped: the earlier run may have added those rejected now.
            self.outcomes[outcome] += row_count
        else:
            self.outcomes[outcome] += row_count - len(rejections)
            self.outcomes[RowFate.SKIPPED] += len(rejections)
            self.skipped += rejections

    def advise_on_stop(self, remedy: str) -> str:
        """Return the last line of an import that stops now. `remedy` says how to finish it."""
        return f"stopped after {self.outcomes.total():,} rows; to finish, {remedy}"


def set_batches(counters: Counters, row_batches: list[list[AnyRow]], remedy: str) -> Summary:
    """Replace the counts of the rows' windows, or exit with the `remedy`."""
    summary = Summary()
    row_count = sum(map(len, row_batches))
    with show_progress(f"Importing {row_count:,} rows", row_count) as advance:
        for batch in row_batches:
            with exit_if_batch_fails(counters, batch, summary.advise_on_stop(remedy), replace=True):
                send_batch(counters, batch, replace=True, atomic=True)
            summary.record(RowFate.IMPORTED, len(batch), rejections=[])
            advance(len(batch))
    return summary


def add_batches(
    counters: Counters,
    row_batches: list[list[AnyRow]],
    key: ImportKey,
    *,
    skippable: set[AnyRow],
    is_first_load: bool,
    remedy: str,
) -> Summary:
    """Add the batches that no earlier run has added, or exit with the `remedy`.

    Args:
        counters: The client.
        row_batches: All rows of the file, sorted and split into batches.
        key: The import's key, which must be tied to the rows.
        skippable: The rows that the initial check rejected, which --skip-rejected leaves out.
        is_first_load: None of the rows' counters existed when this run began.
        remedy: How to finish the import, such as "run the same command again".
    """
    summary = Summary()
    row_count = sum(map(len, row_batches))
    with show_progress(f"Importing {row_count:,} rows", row_count) as advance:
        for index, batch in enumerate(row_batches):
            advice = summary.advise_on_stop(remedy)
            with exit_if_batch_fails(counters, batch, advice, replace=False):
                rejections = []
                if not skippable.isdisjoint(batch):  # It cannot be atomic, so check it again.
                    rejections = check_batch(counters, batch, replace=False)
                    fail_on_new_rejections(rejections, skippable, advice)
                rejected = {row for row, _reason in rejections}
                outcome = add_batch(counters, batch, rejected, key, index)

                # If the earlier run has skipped other rows, their counters may never have existed.
                is_replay = outcome is not RowFate.IMPORTED
                if outcome is RowFate.ADDED_EARLIER or (is_replay and is_first_load):
                    counted_rows = [row for row in batch if row.amount and row not in rejected]
                    if name := find_missing_counter(counters, counted_rows):
                        fail_because_counter_was_deleted(name, summary)
            summary.record(outcome, len(batch), rejections)
            advance(len(batch))
    return summary


@contextlib.contextmanager
def exit_if_batch_fails(
    counters: Counters, batch: list[AnyRow], advice: str, *, replace: bool
) -> Iterator[None]:
    """Exit with the `advice` if the block cannot write a batch, and list any rejected rows."""
    with advise_retry(advice, has_written=True):
        try:
            yield
        except Refused:  # The error names no rows, but a dry run does.
            fail_on_new_rejections(check_batch(counters, batch, replace=replace), set(), advice)
            raise


def add_batch(
    counters: Counters, batch: list[AnyRow], rejected: set[AnyRow], key: ImportKey, index: int
) -> RowFate:
    """Add a batch's rows, except for the `rejected` ones, unless an earlier run has sent it."""
    # Send each rejected row with a count of 0 instead of omitting it. Suppose that one run skips
    # the row "a,5" and a second run does not. They send a=0 and a=5 under the same idempotency key,
    # so the node reports a conflict. Omitting the row could hide that conflict: with access tokens,
    # a key is scoped by the batch's alphabetically first counter, so the runs could use two scopes,
    # and the batch's other rows would count twice.
    placeholders = {row: Row(row.name, row.at, 0) for row in rejected}
    rows = [placeholders.get(row, row) for row in batch]
    try:
        receipt = send_batch(
            counters, rows, atomic=not rejected, key=key.for_batch(index), key_ttl=key.batch_ttl_s
        )
    except Refused as error:
        if error.type == Problem.KEY_REUSED:
            return RowFate.ADDED_OR_SKIPPED_EARLIER
        raise

    expected: set[AnyRow] = set(placeholders.values())
    if receipt.replayed and not expected.issuperset(row for row, _reason in receipt.rejected):
        return RowFate.ADDED_OR_SKIPPED_EARLIER  # The earlier run left out rows that we would add.
    advice = (
        f"stopped; to finish, run the command with {key.options} --skip-rejected,"
        " and then add a file with only the rows above"
    )
    fail_on_new_rejections(receipt.rejected, expected, advice)
    return RowFate.ADDED_EARLIER if receipt.replayed else RowFate.IMPORTED


def find_missing_counter(counters: Counters, rows: list[AnyRow]) -> str | None:
    """Return the name of a counter in a replayed batch that does not exist, or None if all do.

    A node *replays* a batch whose key it knows: it reports success, and adds nothing. That is right
    if the batch has counted. But if its counters are missing, they have been deleted since.
    """
    # A batch is often sent twice because a node has failed, and a fresh read would then fail too.
    # So try an ordinary read first.
    for fresh in (False, True):
        try:
            existing = set(find_existing_counters(counters, rows, fresh=fresh))
        except Refused as error:
            if error.type == Problem.TOKEN_MISSING:  # An anonymous caller may not list counters.
                return None
            raise
        rows = [row for row in rows if row.name not in existing]
    return rows[0].name if rows else None


def fail_because_counter_was_deleted(name: str, summary: Summary) -> NoReturn:
    problem = f"an earlier run imported these rows, and counters such as {name} were deleted since"
    advice = (
        "to load the rows again, use --add with a new --key;"
        " first remove the rows of any counters that still exist, or they count twice"
    )
    if imported := summary.outcomes[RowFate.IMPORTED]:
        fail(ExitStatus.MAY_HAVE_COUNTED, problem, f"rows imported: {imported:,}", advice)
    fail(ExitStatus.REFUSED, problem, f"{NOTHING_IMPORTED}; {advice}")


def report(summary: Summary, rerun: str, *, replace: bool, skip_rejected: bool) -> None:
    """Print the result of an import, and fail if rows may be missing without --skip-rejected."""
    outcomes = summary.outcomes
    shown = [outcome for outcome in RowFate if outcomes[outcome] or outcome is RowFate.IMPORTED]
    lines = [f"rows {outcome.value}: {outcomes[outcome]:,}" for outcome in shown]
    print_write_result("\n".join(lines))

    if summary.skipped:
        warn_of_rejections(summary.skipped, rerun)
        warn(HOW_TO_SET_SKIPPED if replace else HOW_TO_ADD_SKIPPED)

    if outcomes[RowFate.ADDED_OR_SKIPPED_EARLIER]:
        if not skip_rejected:
            fail(ExitStatus.REFUSED, SKIPPED_EARLIER)
        warn(SKIPPED_EARLIER)
    elif outcomes[RowFate.ADDED_EARLIER] and not outcomes[RowFate.IMPORTED]:
        warn(ADDED_EARLIER)
