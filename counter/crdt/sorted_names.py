"""The names of all counters in sorted order, for listing them by prefix."""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator

NAMES_PER_SLICE = 100
MAX_NAMES_TO_INSERT = 1000  # For more new names than this, sorting the whole list is quicker.


class SortedNames:
    """A sorted set of names. New names are sorted in later and together. Not thread-safe."""

    def __init__(self) -> None:
        self._sorted: list[str] = []
        self._new: list[str] = []

    def add(self, name: str) -> None:
        """Add a name that is not in the set."""
        self._new.append(name)

    def remove(self, name: str) -> None:
        """Remove a name that is in the set."""
        self.sort()
        del self._sorted[bisect_left(self._sorted, name)]

    def iterate_from(self, start: str) -> Iterator[str]:
        """Yield the names from `start` on. The caller may remove names along the way."""
        self.sort()
        position = bisect_left(self._sorted, start)
        while names := self._sorted[position : position + NAMES_PER_SLICE]:
            yield from names
            position = bisect_right(self._sorted, names[-1])

    def sort(self) -> None:
        """Put the new names in their places. The other methods do this when they need it."""
        if len(self._new) > MAX_NAMES_TO_INSERT:
            self._sorted = sorted(self._sorted + self._new)
        else:
            for name in self._new:
                insort(self._sorted, name)
        self._new.clear()
