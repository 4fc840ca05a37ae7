"""Ordinary counters, whose count is a sum.

Each writer adds to its own subtotal of a counter, so two nodes never write to the same row. A count
is the sum of the subtotals, as in a PN-counter. One subtotal covers a block of 32 windows:

    Subtotal("visits@1d", block 641, writer A)   first day: 17, second day: 2
    Subtotal("visits@1d", block 641, writer B)   first day: 5, which makes 22 on that day

That is all there is to most counters. If a counter has been reset, or a retry has been counted
twice, part of a subtotal no longer counts. resets.py works out what remains of such a subtotal.
"""

from counter.crdt import blocks
from counter.crdt.aggregators import Aggregator
from counter.crdt.blocks import Subtotals
from counter.crdt.resets import Corrections
from counter.crdt.retries.records import Increment
from counter.crdt.row_keys import Subtotal
from counter.crdt.subtotals import NetSubtotal, SubtotalIndex
from counter.crdt.table import Row, Table


class Sums(Aggregator):
    """Adds amounts to counters, and adds up their subtotals. Not thread-safe."""

    def __init__(self, table: Table, index: SubtotalIndex, corrections: Corrections) -> None:
        self._table = table
        self._index = index
        self._corrections = corrections

    def add(self, writer: str, counter: str, window: int, value: int, now: float) -> Increment:
        """Add an amount to a writer's subtotal of a counter, and return what has been added.

        A subtotal is created if the writer has none for the window, or if a reset has closed it.
        """
        for subtotal in self._index.of_block(counter, window):
            key = subtotal.key
            if key.writer == writer and self._corrections.is_open(key):
                row = self._add_to_subtotal(subtotal, window, value)
                return Increment(key.start, window, row.seq, value)
        return self.create(writer, counter, window, value)

    def create(self, writer: str, counter: str, window: int, amount: int) -> Increment:
        """Begin a new subtotal with an amount in one window."""
        key = Subtotal(counter, blocks.block_of(window), writer, start=self._table.next_seq)
        row = self._table.write(writer, key, blocks.single(window, amount))
        return Increment(key.start, window, row.seq, amount)

    def _add_to_subtotal(self, subtotal: NetSubtotal, window: int, amount: int) -> Row:
        row = self._table.rows[subtotal.key]
        amounts = blocks.add(row.value, window, amount)
        is_new_window = amounts.written != row.value.written
        if is_new_window or self._corrections.is_corrected(subtotal.key):
            return self._table.write(row.writer, subtotal.key, amounts)

        # Only an amount has changed. Putting it straight into the index is much quicker than
        # letting the table mark the counter as stale.
        subtotal.amounts = amounts
        return self._table.overwrite(row, amounts)

    def count(self, counter: str, window: int) -> int:
        """Return a counter's count in a window, which is 0 if the window has never been written."""
        position = window % blocks.WINDOWS_PER_BLOCK
        count = 0
        for subtotal in self._index.of_block(counter, window):
            values = subtotal.amounts.values
            if position < len(values):
                count += values[position]
        return count

    def total(self, subtotals: Subtotals, period: range) -> int | None:
        """Return the sum over a range of windows, or None if none of them has been written."""
        return blocks.total(subtotals, period)

    def by_window(self, subtotals: Subtotals, period: range) -> dict[int, int]:
        """Return the sum in each window of a period that has been written, oldest first."""
        counts: dict[int, int] = {}
        for block, sums in blocks.add_up_by_block(subtotals, period).items():
            counts.update(blocks.list_written(block, sums))
        return counts
