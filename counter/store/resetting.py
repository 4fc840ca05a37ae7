"""Applies resets, which set one window of a counter, and deletions, which erase all its windows.

A count is the sum of *subtotals*, one or more per writer id. Other nodes may be adding to theirs
concurrently, so a reset cannot simply remove those rows. Instead it writes a *baseline* for each
subtotal: the amount that this node has seen, which is subtracted from then on. If the baseline is 5
and a concurrent increment raises the subtotal to 7, then 2 still counts; see crdt/resets.py.
garbage.py later removes the subtotals that are fully erased.

Both functions need the store's lock. `writer` is the id under which they write their rows, and
`now` is the Unix time in seconds, which selects the window of an entry that has no time of its own.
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

        # A deletion must erase the name from the data files even if the counter no longer exists.
        # For example, requests/alice@1h may have expired, yet remain in SQLite's unused space. A
        # node vacuums its file only if it sees signs of a deleted counter (see disk/erasure.py), so
        # create an empty counter to delete. If the rows already exceed this node's capacity, that
        # step is skipped, and the name may remain in the files.
        if not state.index.of(counter) and not capacity.has_too_many_rows(state):
            state.sums.create(writer, counter, entry.window(state.calendar, now), amount=0)

        to_erase = {each.key: each.amounts.written for each in state.index.of(counter)}
        state.corrections.erase(writer, to_erase)
