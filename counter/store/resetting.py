"""Applying a reset or a deletion. crdt/resets.py explains the rows that they write.

Each function needs the store's lock, writes under the id `writer`, and takes `now` as Unix time.
"""

from counter.crdt import blocks
from counter.crdt.row_keys import AnySubtotal
from counter.store import capacity
from counter.store.operations import Write
from counter.store.state import State


def reset(state: State, writer: str, write: Write, now: float) -> None:
    """Erase what has been added to the windows of a write's entries, and set the new values."""
    values = write.sum_amounts(state.calendar, now)

    to_erase: list[tuple[AnySubtotal, int]] = []
    for counter, window in values:
        for key in state.index.keys_in_window(counter, window):
            to_erase.append((key, window))
    state.corrections.erase(writer, to_erase)

    for (counter, window), value in values.items():
        if value != 0:
            state.corrections.set_value(writer, counter, window, value)


def delete(state: State, writer: str, write: Write, now: float) -> None:
    """Erase every window of the counters of a write's entries."""
    for entry in write.entries:
        counter = entry.name.counter

        # Suppose that requests/alice@1h has expired, and Alice then asks to be erased. Her name may
        # still be in unused parts of the data files, which nodes vacuum only after they have seen a
        # deletion; see disk/erasure.py. So the counter is created, to have something to delete.
        if not state.index.of(counter) and not capacity.has_too_many_rows(state):
            state.sums.create(writer, counter, entry.window(state.calendar, now), amount=0)

        to_erase: list[tuple[AnySubtotal, int]] = []
        for subtotal in state.index.of(counter):
            for window, _amount in blocks.list_written(subtotal.block, subtotal.amounts):
                to_erase.append((subtotal.key, window))
        state.corrections.erase(writer, to_erase)
