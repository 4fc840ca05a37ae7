"""Writes the batches of an import.

The rows have been checked, but the earlier batches may fill a node. If the node then counted only
part of a batch, it would still record the idempotency key, and a second run would never add the
rest. So a batch is written atomically, unless it has rows to skip.
"""

from ...errors import Refused
from ...problems import Problem
from ...values import AnyRow, Row
from ..bulk.client import BulkClient
from ..output import Stop, excerpt
from .key import ImportKey
from .rejections import Rejections, describe_rejection, describe_row
from .replays import find_missing_counters, refuse_if_all_are_missing
from .summary import Outcome, Summary


class Adder:
    """Adds the batches that no earlier run has added, and keeps a `summary` of them.

    Args:
        counters: The client.
        row_batches: All rows of the file, sorted and split into batches.
        key: The import's key, which must be bound to the rows.
        skippable: The rows that the initial check rejected, which --skip-rejected leaves out.
    """

    def __init__(
        self,
        counters: BulkClient,
        row_batches: list[list[AnyRow]],
        key: ImportKey,
        skippable: Rejections,
    ) -> None:
        self.summary = Summary()
        self._counters = counters
        self._row_batches = row_batches
        self._key = key
        self._skippable = skippable
        self._index = 0
        self._has_seen_counts = False

    def add_next(self, batch: list[AnyRow]) -> None:
        """Add a batch, which must be the next one of `row_batches`."""
        rejections = self._check_again(batch)
        outcome, names, was_retried = self._send(batch, rejections)
        if outcome is not Outcome.IMPORTED:
            # Look now, since the next batch may recreate a counter that spans both.
            missing = find_missing_counters(self._counters, names)
            if names and missing == names and not self._has_seen_counts:
                refuse_if_all_are_missing(self._counters, self._row_batches)
            if outcome is Outcome.ADDED_EARLIER and was_retried and not missing:
                # If this run's first attempt has created these counters, then counting them among
                # the earlier run's would hide that most of the earlier run's counters are gone.
                outcome = Outcome.RETRIED
                self.summary.retried_names |= names
            elif outcome is Outcome.ADDED_EARLIER:  # Skipped rows need never have had a counter.
                self.summary.record_earlier(names, missing)
        self.summary.record(outcome, len(batch), rejections)
        self._has_seen_counts |= bool(names)
        self._index += 1

    def _check_again(self, batch: list[AnyRow]) -> Rejections:
        """Return the rows that a batch has to skip now, which must all be skippable."""
        if not self._skippable or self._skippable.keys().isdisjoint(batch):
            return {}
        rejections = self._counters.check_batch(batch).rejected
        for row, reason in rejections:
            if row not in self._skippable:
                raise Refused(f"{describe_row(row)}: {excerpt(reason)}")
        return {row: self._skippable[row] for row, _reason in rejections}

    def _send(self, batch: list[AnyRow], rejected: Rejections) -> tuple[Outcome, set[str], bool]:
        """Add a batch's rows, except for the `rejected` ones, unless an earlier run has sent it.

        Returns:
            The outcome, the counters that should exist now, and whether the batch was retried.
            Neither a 0 nor a skipped row creates a counter.
        """
        # Send each rejected row with a count of 0 instead of omitting it. Suppose that one run
        # skips the row "a,5" and a second run does not. They send a=0 and a=5 under the same
        # idempotency key, so the node reports a conflict. Omitting the row could hide that
        # conflict: with access tokens, a key is scoped by the batch's alphabetically first counter,
        # so the runs could use two scopes, and the batch's other rows would count twice.
        placeholders = {row: Row(row.name, row.at, 0) for row in rejected}
        rows = [placeholders.get(row, row) for row in batch]
        key, ttl_s = self._key.for_batch(self._index), self._key.batch_ttl_s
        try:
            result = self._counters.send_batch(rows, lenient=bool(rejected), key=key, key_ttl=ttl_s)
        except Refused as error:
            if error.type != Problem.KEY_REUSED:
                raise
            return Outcome.ADDED_OR_SKIPPED_EARLIER, {row.name for row in rows if row.amount}, False

        skipped = {row for row, _reason in result.rejected}
        names = {row.name for row in rows if row.amount and row not in skipped}
        expected: set[AnyRow] = set(placeholders.values())
        if unexpected := [each for each in result.rejected if each[0] not in expected]:
            if result.replayed:  # The earlier run left out rows that this one would add.
                return Outcome.ADDED_OR_SKIPPED_EARLIER, names, False
            raise Stop(
                *map(describe_rejection, unexpected),
                f"stopped; to finish, run the command with {self._key.options} --skip-rejected, and"
                " then import the rows above from a file of their own, with --add and a new --key",
            )
        outcome = Outcome.ADDED_EARLIER if result.replayed else Outcome.IMPORTED
        return outcome, names, result.was_retried
