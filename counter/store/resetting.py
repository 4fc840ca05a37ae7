"""Applies resets, which set one window of a counter, and deletions, which erase all its windows.

A count is the sum of *subtotals*, one or more per writer id. Other nodes may be adding to theirs
concurrently, so a reset cannot simply remove those rows. Instead it writes a *baseline* for each
subtotal: the amount that this node has seen, which is subtracted from then on. If the baseline is 5
and a concurrent increment raises the subtotal to 7, then 2 still counts; see crdt/resets.py.
garbage.py later removes the subtotals that are fully erased.

reset() and delete() need the store's lock. `writer` is the id under which they write their rows,
and `now` is the Unix time in seconds, which selects the window of an entry without its own time.
"""

from collections import defaultdict

from counter.crdt import blocks
from counter.crdt.row_keys import AnySubtotal
from counter.store import capacity
from counter.store.operations import Write
from counter.store.state import State


def reset(state: State, writer: str, write: Write, now: float) -> None:
    """Set the window of each entry to the entry's amount, erasing what it had counted so far."""
    values = write.sum_amounts(state.calendar, now)  # Entries for the same window are added up.

    to_erase: dict[AnySubtotal, int] = defaultdict(int)
    for counter, window in values:
        for key in state.index.keys_in_window(counter, window):
            to_erase[key] |= blocks.mask_of(window)
    state.corrections.erase(writer, to_erase)

    for (counter, window), value in values.items():
        if value != 0:
            state.corrections.set_value(writer, counter, window, value)


def delete(state: State, writer: str, write: Write, now: float) -> None:
    """Erase all windows of each entry's counter."""
    for entry in write.entries:
        counter = entry.name.counter
        if not state.index.of(counter):
            _create_placeholder(state, writer, counter, entry.window(state.calendar, now))

        to_erase = {each.key: each.amounts.written for each in state.index.of(counter)}
        state.corrections.erase(writer, to_erase)


def _create_placeholder(state: State, writer: str, counter: str, window: int) -> None:
    """Create a counter with a count of 0, so that deleting it erases its name from the data files.

    Suppose that requests/alice@1h has expired, and Alice then asks to be erased. The counter is no
    longer in the store, but its name may remain in the unused space of each node's SQLite file.
    Only a vacuum removes that, and a node vacuums only after it has seen a counter being deleted;
    see disk/erasure.py. Deleting a counter that does not exist would write no row, so no node would
    see it. Deleting the placeholder replicates like any other deletion.

    A node whose rows already exceed its capacity creates nothing, so the name may then remain.
    """
    if not capacity.has_too_many_rows(state):
        state.sums.create(writer, counter, window, amount=0)
