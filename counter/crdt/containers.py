"""Data structures that stay small and fast with millions of items. None is thread-safe."""

import math
from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass
from itertools import chain
from typing import AnyStr, Generic, TypeVar

T = TypeVar("T")

MAX_CHUNK = 1024


class SortedSet(Generic[AnyStr]):
    """A sorted set of strings, split into chunks so that a change moves little memory.

    Args:
        key: Returns the string by which an item is sorted and searched for, as in sorted().
    """

    def __init__(self, key: Callable[[AnyStr], AnyStr] | None = None) -> None:
        self._key: Callable[[AnyStr], AnyStr] | None = key
        self._chunks: list[list[AnyStr]] = [[]]
        self._starts: list[AnyStr] = []  # the lower bound of each chunk but the first

    def add(self, item: AnyStr) -> None:
        """Insert an item that is not in the set."""
        index = bisect_right(self._starts, self._key(item) if self._key else item, key=self._key)
        chunk = self._chunks[index]
        insort(chunk, item, key=self._key)
        if len(chunk) > MAX_CHUNK:
            half = len(chunk) // 2
            self._chunks[index : index + 1] = chunk[:half], chunk[half:]
            self._starts.insert(index, chunk[half])

    def remove(self, prefix: AnyStr) -> AnyStr:
        """Remove and return the first item that has a prefix. There must be one."""
        index = bisect_right(self._starts, prefix, key=self._key)
        position = bisect_left(self._chunks[index], prefix, key=self._key)
        if position == len(self._chunks[index]):
            index, position = index + 1, 0
        item = self._chunks[index].pop(position)
        if not self._chunks[index] and index > 0:
            del self._chunks[index], self._starts[index - 1]
        return item

    def starting_at(self, start: AnyStr) -> Iterator[AnyStr]:
        """Iterate in order over the items from `start` onwards."""
        chunks = self._chunks[bisect_right(self._starts, start, key=self._key) :]
        chunks[0] = chunks[0][bisect_left(chunks[0], start, key=self._key) :]
        return chain.from_iterable(chunks)

    def with_prefix(self, prefix: AnyStr, start: AnyStr, limit: int | None) -> list[AnyStr]:
        """Return up to `limit` items that have a prefix, in order from `start` onwards.

        The set must not have a `key`.
        """
        start = max(prefix, start)
        items: list[AnyStr] = []
        for chunk in self._chunks[bisect_right(self._starts, start) :]:
            end = bisect_right(chunk, prefix, key=lambda item: item[: len(prefix)])
            items += chunk[bisect_left(chunk, start) : end]
            if end < len(chunk) or (limit is not None and len(items) >= limit):
                break
        return items[:limit]


@dataclass(frozen=True, kw_only=True)
class Interval:
    """The Unix times that are later than `after`, up to and including `until`."""

    after: float = -math.inf
    until: float

    def earlier_by(self, seconds: float) -> "Interval":
        """Return the interval moved into the past."""
        return Interval(after=self.after - seconds, until=self.until - seconds)


class ExpiryQueue(Generic[T]):
    """A priority queue for items that mostly share a few deadlines, as time windows do."""

    def __init__(self) -> None:
        self._deadlines: list[float] = []  # sorted
        self._items: dict[float, list[T]] = {}

    def add(self, deadline: float, item: T) -> None:
        """Queue an item that becomes due at `deadline`."""
        if deadline not in self._items:
            self._items[deadline] = []
            insort(self._deadlines, deadline)
        self._items[deadline].append(item)

    def pop_due(self, interval: Interval, limit: int) -> list[T]:
        """Remove and return up to `limit` items whose deadline is in an interval."""
        deadlines = self._deadlines
        first = bisect_right(deadlines, interval.after)
        due: list[T] = []
        while first < len(deadlines) and deadlines[first] <= interval.until and len(due) < limit:
            items = self._items[deadlines[first]]
            due.append(items.pop())
            if not items:
                del self._items[deadlines.pop(first)]
        return due


class HashIndex:
    """A multimap to serialized items that saves memory by storing only the keys' hashes.

    Hashes can collide, so callers must check the key inside each candidate.
    """

    def __init__(self) -> None:
        # Nearly every bucket has one item, and wrapping it in a tuple would cost 48 bytes.
        self._buckets: dict[int, bytes | tuple[bytes, ...]] = {}

    def candidates(self, key: Hashable) -> tuple[bytes, ...]:
        """Return the items whose keys have the same hash as this one."""
        bucket = self._buckets.get(hash(key), ())
        return (bucket,) if isinstance(bucket, bytes) else bucket

    def add(self, key: Hashable, item: bytes) -> None:
        """Store an item under a key, in addition to any others."""
        others = self.candidates(key)
        self._buckets[hash(key)] = (*others, item) if others else item

    def remove(self, key: Hashable, item: bytes) -> None:
        """Remove an item that was stored under this key."""
        if others := tuple(other for other in self.candidates(key) if other != item):
            self._buckets[hash(key)] = others
        else:
            del self._buckets[hash(key)]
