"""The interface that lets the store update and read a counter without knowing its kind.

There are two kinds. sums.py implements ordinary counters, which add up amounts, and uniques.py
implements unique counters, which count distinct members. Both keep their state in subtotal rows, so
they share the code for replication, saving and expiry.

Adding a third kind would take more than a new Aggregator. resets.py implements a reset by
subtracting amounts from subtotals, so it would need a rule for the new kind too.
"""

from collections.abc import Iterable
from typing import Any, Protocol

from counter.crdt.blocks import BlockAmounts, Subtotals
from counter.crdt.retries.records import Increment


class Aggregator(Protocol):
    """Adds values to the counters of one kind, and turns their subtotals into counts.

    add() and count() use the live table and index, so the caller must hold the store's lock.
    The other methods need no lock, because they read a snapshot from SubtotalIndex.copy().
    """

    def add(
        self, writer: str, counter: str, window: int, value: Any, now: float
    ) -> Increment | None:
        """Add `value`, an amount or a member, to a counter's window. `now` is the Unix time.

        Returns:
            The increment to undo if another node turns out to have counted the same request, or
            None if adding the value twice is harmless, as it is for a member.
        """

    def count(self, counter: str, window: int) -> int:
        """Return the count in a window, or 0 if the window has never been written."""

    def total(self, subtotals: Iterable[BlockAmounts], period: range) -> int:
        """Return the count over a range of windows. This reads `subtotals` to their end."""

    def by_window(self, subtotals: Subtotals, period: range) -> dict[int, int]:
        """Return the count for each written window in the range `period`, oldest first."""

    def is_empty(self, subtotals: Subtotals, period: range) -> bool:
        """Return whether the count is 0 in each window of the range `period`."""
