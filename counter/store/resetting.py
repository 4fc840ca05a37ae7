"""Applying a reset or a deletion.

Neither removes a subtotal. Both write *baselines*, which say how much of each subtotal no longer
counts; crdt/resets.py has a worked example. garbage.py removes the erased subtotals later.

Both functions need the store's lock. `writer` is the id under which they write their rows, and
`now` is the Unix time in seconds, which selects the window of an entry that has no time of its own.
"""

from counter.crdt import blocks
from counter.crdt.row_keys import AnySubtotal
from counter.store import capacity
from counter.store.operations import Write
from counter.store.state import State


def reset(state: State, writer: str, write: Write, now: float) -> None:
    """Set the window of each entry to the entry's amount, erasing what it had counted so far."""
    values = write.sum_amounts(state.calendar, now)  # Entries for the same window are added up.

    to_erase: list[tuple[AnySubtotal, int]] = []
    for counter, window in values:
        for key in state.index.keys_in_window(counter, window):
            to_erase.append((key, window))
    state.corrections.erase(writer, to_erase)

    for (counter, window), value in values.items():
        if value != 0:
            state.corrections.set_value(writer, counter, window, value)


def delete(state: State, writer: str, write: Write, now: float) -> None:
    """Erase all windows of each entry's counter."""
    for entry in write.entries:
        counter = entry.name.counter

        # Deleting a counter that does not exist must still erase its name from the data files. For
        # example, requests/alice@1h may have expired, and yet remain in unused parts of the files.
        # A node cleans those parts only after it has seen a counter being deleted (see
        # disk/erasure.py), so create the counter first. If this node has no room for another row,
        # the counter is not created, and the name may remain in the files.
        if not state.index.of(counter) and not capacity.has_too_many_rows(state):
            state.sums.create(writer, counter, entry.window(state.calendar, now), amount=0)

        to_erase: list[tuple[AnySubtotal, int]] = []
        for subtotal in state.index.of(counter):
            for window, _amount in blocks.list_written(subtotal.block, subtotal.amounts):
                to_erase.append((subtotal.key, window))
        state.corrections.erase(writer, to_erase)
