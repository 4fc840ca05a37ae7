"""Writes the batches of an import.

The rows have been checked, but the earlier batches may fill a node. If the node then counted only
part of a batch, it would still record the idempotency key, and a second run would never add the
rest. So a batch is written atomically, unless it has rows to skip.
"""

import contextlib
from collections.abc import Iterator

from ...client import Counters
from ...errors import Refused
from ...problems import Problem
from ...values import AnyRow, Row
from ..bulk import BulkClient
from ..output import advise_retry, show_progress
from ..transfer import check_batch, send_batch
from .key import ImportKey
from .rejections import Rejections, fail_on_new_rejections
from .replays import fail_if_all_counters_are_missing, find_missing_counters
from .summary import Outcome, Summary


def set_batches(counters: Counters, row_batches: list[list[AnyRow]], remedy: str) -> Summary:
    """Replace the counts of the rows' windows, or exit with the `remedy`."""
    summary = Summary()
    row_count = sum(map(len, row_batches))
    with show_progress(f"Importing {row_count:,} rows", row_count) as advance:
        for batch in row_batches:
            with exit_if_batch_fails(counters, batch, summary.advise_on_stop(remedy), replace=True):
                send_batch(counters, batch, replace=True, atomic=True)
            summary.record(Outcome.IMPORTED, len(batch), rejections={})
            advance(len(batch))
    return summary


def add_batches(
    counters: BulkClient,
    row_batches: list[list[AnyRow]],
    key: ImportKey,
    *,
    skippable: Rejections,
    remedy: str,
) -> Summary:
    """Add the batches that no earlier run has added, or exit with the `remedy`.

    Args:
        counters: The client.
        row_batches: All rows of the file, sorted and split into batches.
        key: The import's key, which must be bound to the rows.
        skippable: The rows that the initial check rejected, which --skip-rejected leaves out.
        remedy: How to finish the import, such as "run the same command again".
    """
    summary = Summary()
    has_seen_counts = False
    row_count = sum(map(len, row_batches))
    with show_progress(f"Importing {row_count:,} rows", row_count) as advance:
        for index, batch in enumerate(row_batches):
            advice = summary.advise_on_stop(remedy)
            with exit_if_batch_fails(counters, batch, advice, replace=False):
                rejections = check_again(counters, batch, skippable, advice)
                outcome, names = add_batch(counters, batch, rejections, key, index)
                if outcome is not Outcome.IMPORTED:
                    # Look now, since the next batch may recreate a counter that spans both.
                    missing = find_missing_counters(counters, names)
                    if names and missing == names and not has_seen_counts:
                        fail_if_all_counters_are_missing(counters, row_batches)
                    # A row that the earlier run may have skipped need never have had a counter.
                    if outcome is Outcome.ADDED_EARLIER:
                        is_retry = key.for_batch(index) in counters.transport.retried_keys
                        summary.record_replay(names, missing, is_retry=is_retry)
                has_seen_counts |= bool(names)
            summary.record(outcome, len(batch), rejections)
            advance(len(batch))
    return summary


def check_again(
    counters: Counters, batch: list[AnyRow], skippable: Rejections, advice: str
) -> Rejections:
    """Return the rows that a batch has to skip now, or exit if they are not all `skippable`."""
    if not skippable or skippable.keys().isdisjoint(batch):
        return {}  # The batch is atomic, so it fails as a whole if a node rejects a row after all.
    rejections = check_batch(counters, batch, replace=False)
    fail_on_new_rejections(rejections, skippable, advice)
    return {row: skippable[row] for row, _reason in rejections}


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
    counters: Counters, batch: list[AnyRow], rejected: Rejections, key: ImportKey, index: int
) -> tuple[Outcome, set[str]]:
    """Add a batch's rows, except for the `rejected` ones, unless an earlier run has sent it.

    Returns:
        The outcome, and the counters that should exist now. Neither a 0 nor a skipped row creates
        a counter.
    """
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
            return Outcome.ADDED_OR_SKIPPED_EARLIER, {row.name for row in rows if row.amount}
        raise

    skipped = {row for row, _reason in receipt.rejected}
    names = {row.name for row in rows if row.amount and row not in skipped}
    expected: set[AnyRow] = set(placeholders.values())
    if receipt.replayed and not skipped <= expected:
        # The earlier run left out rows that this one would add.
        return Outcome.ADDED_OR_SKIPPED_EARLIER, names
    advice = (
        f"stopped; to finish, run the command with {key.options} --skip-rejected,"
        " and then import the rows above from a file of their own, with --add and a new --key"
    )
    fail_on_new_rejections(receipt.rejected, expected, advice)
    return (Outcome.ADDED_EARLIER if receipt.replayed else Outcome.IMPORTED), names
