"""Adds the batches of an import, and notices if the counts of an earlier run are gone.

The rows have been checked, but the earlier batches may fill a node. If the node then counted only
part of a batch, it would still record the idempotency key, and a second run would never add the
rest. So a batch is written atomically, unless it has rows to skip.

A node *replays* a batch whose idempotency key it knows: it reports success, and adds nothing. That
is what a rerun wants, unless the user has deleted the counters in order to load them again. But a
counter also disappears when it is reset to 0, which applications do at any time, and traffic
recreates a deleted one. So a rerun is refused only if all of the file's counters are gone.
Otherwise it adds the missing batches, and summary.py lists the counters that it has found missing.
"""

from ...errors import Refused
from ...problems import Problem
from ...values import AnyRow, Row
from ..bulk.client import BulkClient
from ..failures import Stop
from ..output import excerpt
from .key import ImportKey
from .rejections import Rejections, describe_rejection, describe_row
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
            missing = self._find_missing(names)
            if names and missing == names and not self._has_seen_counts:
                self._refuse_if_all_are_missing()
            if outcome is Outcome.ADDED_EARLIER and was_retried and not missing:
                # A rerun fails if most counters of the earlier run are gone. This run's own first
                # attempt may have created these counters, so they must not count as survivors.
                outcome = Outcome.RETRIED
                self.summary.retried_names |= names
            elif outcome is Outcome.ADDED_EARLIER:  # Skipped rows need never have had a counter.
                self.summary.record_earlier(names, missing)
        self.summary.record(outcome, len(batch), rejections)
        self._has_seen_counts |= bool(names)
        self._index += 1

    def _find_missing(self, names: set[str]) -> set[str]:
        """Return those of the names that no counter has, as far as the caller may find out."""
        # A batch is often sent twice because a node has failed, and a fresh read then fails until
        # the cluster gives up on that node. So try an ordinary read first.
        try:
            missing = names.difference(self._counters.find_existing(names, fresh=False))
            return missing.difference(self._counters.find_existing(missing, fresh="active"))
        except Refused as error:
            if error.type == Problem.TOKEN_MISSING:  # An anonymous caller may not list counters.
                return set()
            raise

    def _refuse_if_all_are_missing(self) -> None:
        names = {row.name for batch in self._row_batches for row in batch}
        if self._find_missing(names) == names:
            raise Stop(
                "an earlier run added these rows, and their counters were reset or deleted since",
                "to load the rows again, use --add with a new --key",
            )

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
