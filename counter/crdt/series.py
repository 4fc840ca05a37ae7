"""The values of one counter's windows, laid out so that any period is a slice."""

from bisect import bisect_left, bisect_right
from dataclasses import dataclass, field
from itertools import compress

from .windows import DEFAULT_KEEP, MAX_KEEP, Width, Window, parse_window


@dataclass(slots=True)
class Series:
    """The stored windows of one counter, as three columns that are sorted by index.

    A window that was written with two retentions has two rows, and its value is their sum.

    Attributes:
        keep: The longest retention of any row.
        shortest_keep: The shortest retention of any row.
        generation: See CounterTable.copy().
        newest: The last row's window, while CounterTable may take its shortcut to that row.
    """

    width: Width
    keep: int
    shortest_keep: int = MAX_KEEP
    generation: int = 0
    indexes: list[int] = field(default_factory=list)
    names: list[str] = field(default_factory=list)  # the stored names
    counts: list[int] = field(default_factory=list)
    newest: Window | None = None

    def rows(self, first: int, stop: int) -> slice:
        """Return the rows of the windows from index `first` up to, but excluding, `stop`."""
        return slice(bisect_left(self.indexes, first), bisect_left(self.indexes, stop))

    def value(self, index: int) -> int:
        """Return the value of a window, or 0 if it has not been written."""
        return sum(self.counts[self.rows(index, index + 1)])

    def retained(self, windows: range, now: float) -> tuple[list[int], list[int]]:
        """Return the indexes and counts of the rows in a period that have not expired.

        Expired rows stay in memory for a while, and for longer on some nodes than on others.
        """
        rows = self.rows(windows.start, windows.stop)
        indexes, counts = self.indexes[rows], self.counts[rows]
        if indexes and indexes[0] + self.shortest_keep < self.width.index_at(now):
            is_retained = [parse_window(name).expires_at > now for name in self.names[rows]]
            return list(compress(indexes, is_retained)), list(compress(counts, is_retained))
        return indexes, counts

    def retains_since(self, first: int, now: float) -> bool:
        """Return whether nothing can have expired from the window at index `first` onwards.

        Suppose that KEEP was raised from 60 to 400 yesterday. The last 90 windows are then
        incomplete, because all that came before the raise were kept for only 60.
        """
        age = self.width.index_at(now) - first
        if age <= self.shortest_keep:
            return True
        if age > self.keep:
            return False
        names = self.names[bisect_left(self.indexes, first) :]
        return all(age <= parse_window(name).keep for name in names)

    def removal_time(self, counter: str) -> int:
        """Return the Unix time at which to remove a row: when the longest retention would end.

        A row with a shorter retention stops counting earlier. It stays for retains_since(),
        which could not tell otherwise that something is missing.
        """
        return self.width.start_of(parse_window(counter).index + 1 + self.keep)

    def find(self, counter: str) -> int | None:
        """Return the row of a stored window, if it has one."""
        index = parse_window(counter).index
        row = bisect_left(self.indexes, index)
        while row < len(self.indexes) and self.indexes[row] == index:
            if self.names[row] == counter:
                return row
            row += 1
        return None

    def insert(self, counter: str) -> int:
        """Add a row for a stored window, starting at 0, and return its position."""
        window = parse_window(counter)
        row = bisect_right(self.indexes, window.index)
        self.indexes.insert(row, window.index)
        self.names.insert(row, counter)
        self.counts.insert(row, 0)
        self.keep = max(self.keep, window.keep)
        self.shortest_keep = min(self.shortest_keep, window.keep)
        return row

    def remove(self, row: int) -> None:
        """Remove a row, and with it perhaps the longest or the shortest retention."""
        keep = parse_window(self.names[row]).keep
        del self.indexes[row], self.names[row], self.counts[row]
        # This nearly always stops at the first row, whereas min() and max() parse every name.
        if self.names and not any(parse_window(name).keep == keep for name in self.names):
            keeps = [parse_window(name).keep for name in self.names]
            self.shortest_keep, self.keep = min(keeps), max(keeps)

    def copy(self, generation: int = 0) -> "Series":
        """Return a series that is not affected by changes to this one."""
        columns = self.indexes.copy(), self.names.copy(), self.counts.copy()
        return Series(self.width, self.keep, self.shortest_keep, generation, *columns)


# A canonical name, with a plain counter's value or a series.
NamedCounter = tuple[str, int | Series]


def listed_name(name: str, counter: int | Series) -> str:
    """Return a counter's name in listings, which show any retention other than 60."""
    if isinstance(counter, Series) and counter.keep != DEFAULT_KEEP:
        return f"{name}:{counter.keep}"
    return name


def current_value(counter: int | Series, now: float) -> int:
    """Return a plain counter's value, or that of a series' current window."""
    return counter.value(counter.width.index_at(now)) if isinstance(counter, Series) else counter
