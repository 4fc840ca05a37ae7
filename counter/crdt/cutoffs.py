"""Which windows can still be read: those that --keep allows, and that no node has deleted.

The retention may be raised after windows have been deleted, and these must not read as 0:

    1. With @1d=30, a node deletes day 69 on day 100. It first writes the *cutoff* 70.
    2. The cutoff reaches the peers and the data file no later than the gap does.
    3. The nodes restart with @1d=400. Day 70 is kept from now on, and reading day 69 is an error.

A cutoff applies on every node, so it needs the consent of all members; see cluster/upkeep.py. One
that a node wrote while it was alone is *unilateral*, and so cluster/strays.py may refuse it.
"""

from counter.crdt.slots import Cutoff
from counter.crdt.table import Table
from counter.errors import Reason, Rejected
from counter.model.names import PLAIN, Width, parse_width
from counter.model.windows import Calendar, Policy, windows_to_keep


class Cutoffs:
    """The cutoffs in the table, together with this node's policy. Reading them needs no lock."""

    def __init__(self, table: Table, calendar: Calendar, policy: Policy) -> None:
        self._table = table
        self._calendar = calendar
        self._policy = policy
        self._first_windows: dict[Cutoff, int] = {}  # replaced as a whole, and never modified

    def kept(self, counter: str, width: Width, now: float) -> range:
        """Return the windows of a counter that can be read, up to the current one."""
        if width is PLAIN:
            return range(1)
        current = self._calendar.window_at(width, now)
        keep = windows_to_keep(self._policy, counter, width)
        first = max(current - keep, self.first_intact(counter).get(width, 0))
        return range(first, current + 1)  # which is empty if this node's clock has gone back

    def first_intact(self, prefix: str) -> dict[Width, int]:
        """Return, by width, the first window that no counter with this prefix has lost."""
        firsts: dict[Width, int] = {}
        for cutoff, window in self._first_windows.items():
            if cutoff.scope.includes(prefix) or cutoff.scope.prefix.startswith(prefix):
                width = parse_width(cutoff.scope.width)
                firsts[width] = max(firsts.get(width, 0), window)
        return firsts

    def drop_superseded(self) -> None:
        """Keep only the latest cutoff of each scope. All nodes do, so it takes no tombstone."""
        in_order = sorted(self._first_windows, key=lambda each: (self._first_windows[each], each))
        # The latest unilateral one stays too, since cluster/strays.py has to see it.
        latest = {(cutoff.scope, cutoff.is_unilateral): cutoff for cutoff in in_order}
        for cutoff in set(in_order) - set(latest.values()):
            self._table.drop(cutoff)

    def on_change(self, cutoff: Cutoff, window: int | None) -> None:
        """Take note of a cutoff's new value. None means that it has been removed."""
        others = {other: first for other, first in self._first_windows.items() if other != cutoff}
        self._first_windows = others if window is None else others | {cutoff: window}


def window_expired(calendar: Calendar, width: Width, first_kept: int) -> Rejected:
    """Return the error for reading or writing a window before the first one that is kept."""
    since = calendar.label(width, first_kept)
    detail = f"windows of {width.text} are kept only since {since}; see --keep"
    return Rejected(Reason.WINDOW_EXPIRED, detail, since=since)
