"""The counters of one node, behind one lock.

store.py        Applying a write, reading a count, and merging a peer's rows. Start here.
operations.py   A write, its entries and its result.
state.py        What the lock guards: the table and its indexes.
resetting.py    Applying a reset or a deletion.
limits.py       The reasons to reject a write.
capacity.py     The limits on counters and windows.
forecast.py     How much of those limits a batch would take.
widths.py       The limit on different widths.
snapshots.py    Copying counters for reports.
garbage.py      Removing the rows that no longer count.
"""
