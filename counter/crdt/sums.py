"""Incrementing and reading ordinary counters, whose count is the sum of their increments.

If all nodes updated one shared total, concurrent increments would overwrite each other. So, as in a
PN-counter, each writer adds only to its own row, called a *subtotal*, and a read adds up the
subtotals of all writers. One subtotal covers a block of 32 consecutive windows:

    Subtotal("visits@1d", block 641, writer A)   first day: 17, second day: 2
    Subtotal("visits@1d", block 641, writer B)   first day: 5

Here the count is 22 for the first day, and 2 for the second.

If a counter has been reset, or a retry has been counted twice, part of a subtotal no longer counts.
resets.py computes what remains, and reads get those net amounts from the index in subtotals.py.
"""

from collections.abc import Iterable

from counter.crdt import blocks
from counter.crdt.aggregators import Aggregator
from counter.crdt.blocks import BlockAmounts, Subtotals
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
        """Add `value` to a writer's subtotal, and return the details needed to undo the increment.

        A new subtotal is created if the writer has no open one for the window's block. A reset
        closes a subtotal, so that the subtotal stops growing and can be garbage collected.
        """
        for subtotal in self._index.of_block(counter, window):
            key = subtotal.key
            if key.writer == writer and self._corrections.is_open(key):
                row = self._add_to_subtotal(subtotal, window, value)
                return Increment(key.start, window, row.seq, value)
        return self.create(writer, counter, window, value)

    def create(self, writer: str, counter: str, window: int, amount: int) -> Increment:
        """Write a new subtotal that has `amount` in `window`, and no other windows."""
        key = Subtotal(counter, blocks.block_of(window), writer, start=self._table.next_seq)
        row = self._table.write(writer, key, blocks.single(window, amount))
        return Increment(key.start, window, row.seq, amount)

    def _add_to_subtotal(self, subtotal: NetSubtotal, window: int, amount: int) -> Row:
        row = self._table.rows[subtotal.key]
        amounts = blocks.add(row.value, window, amount)
        if self._corrections.is_corrected(subtotal.key):
            return self._table.write(row.writer, subtotal.key, amounts)

        # Fast path. Table.write() would mark the counter as stale, and the next read would have to
        # refresh it. But nothing has to be subtracted, so the amounts can go straight to the index.
        if amounts.written == row.value.written:
            subtotal.amounts = amounts
        else:
            self._index.add_window(subtotal, amounts)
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

    def total(self, subtotals: Iterable[BlockAmounts], period: range) -> int:
        """Return the sum over a range of windows."""
        return blocks.total(subtotals, period)

    def by_window(self, subtotals: Subtotals, period: range) -> dict[int, int]:
        """Return the sum for each written window in the range `period`, oldest first."""
        counts: dict[int, int] = {}
        for block, sums in blocks.add_up_by_block(subtotals, period).items():
            counts.update(blocks.list_written(block, sums))
        return counts

    def is_empty(self, subtotals: Subtotals, period: range) -> bool:
        """Return whether the subtotals add up to 0 in each window of `period`."""
        return not any(self.by_window(subtotals, period).values())
