"""The interface through which the store counts, whatever the kind of a counter is.

sums.py implements it for ordinary counters, and uniques.py for those that count members. Both keep
their state in subtotals, so the same code replicates, saves and expires them.

A third kind would need more than an Aggregator: resets.py subtracts amounts from subtotals, and so
would have to learn what that means for the new kind.
"""

from typing import Any, Protocol

from counter.crdt.blocks import Subtotals
from counter.crdt.retries.records import Increment


class Aggregator(Protocol):
    """Adds values to the counters of one kind, and turns their subtotals into counts."""

    def add(
        self, writer: str, counter: str, window: int, value: Any, now: float
    ) -> Increment | None:
        """Add an amount or a member to a window, at the Unix time `now`. This needs the lock.

        Returns:
            What has to be taken back if another node has counted the same request, or None if
            counting the value twice does no harm.
        """

    def count(self, counter: str, window: int) -> int:
        """Return the count in a window, or 0 if it has never been written. This needs the lock."""

    def total(self, subtotals: Subtotals, period: range) -> int | None:
        """Return the count over a range of windows, or None if none of them has been written.

        This works on a copy of some subtotals, and so needs no lock.
        """

    def by_window(self, subtotals: Subtotals, period: range) -> dict[int, int]:
        """Return the count in each written window of a period, oldest first. This needs no lock."""
