"""The oracle: a simple model that computes, by brute force, what count a node should report.

During faults, the nodes disagree, so there is no single right count. But a node's version vector
says exactly which writes it has applied. The oracle remembers every write that any node has made,
and adds up those in the vector by four rules:

    1. If a request and its retry were counted at different nodes, each entry of the request has
       several *copies*. Only the copy with the highest id counts.
    2. A reset or a deletion erases the writes that its node had applied, and no others.
    3. If concurrent resets have set different values, just one of the values counts.
    4. A unique counter counts its distinct members that have not been erased. Adding a member that
       the node already counts records nothing.

The oracle imports nothing from the server, so that the two do not share bugs. It has no rows,
expiry or garbage collection. tests/crdt/oracle.py is a similar model for stores without a network.
"""

import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import NamedTuple

HOUR_S = 3600
DAY_S = 86_400
WINDOW_S = 30

Vector = dict[str, int]


class Id(NamedTuple):
    """The id of a write. It is greater than the ids of all the writes that its node had seen."""

    seq: int
    writer: str

    @classmethod
    def parse(cls, uuid: str) -> Id:
        """Parse a UUID from a response. A schedule's sequence numbers fit in its last group."""
        writer, _variant, seq = uuid.rsplit("-", 2)
        return cls(int(seq, 16), writer)

    def is_in(self, vector: Vector) -> bool:
        return self.seq <= vector.get(self.writer, 0)


def includes(vector: Vector, other: Vector) -> bool:
    """Return whether a node with `vector` has every write that a node with `other` has."""
    return all(Id(seq, writer).is_in(vector) for writer, seq in other.items())


class Zone(NamedTuple):
    """A time zone with one change of its UTC offset, at the Unix time `changes_at`."""

    name: str
    changes_at: int
    hours_before: int
    hours_after: int

    def window_at(self, counter: str, moment: float) -> int:
        """Return the number of the window that contains a Unix time."""
        if counter.endswith("@1d"):
            hours = self.hours_before if moment < self.changes_at else self.hours_after
            return int(moment + hours * HOUR_S) // DAY_S
        return int(moment) // WINDOW_S if "@" in counter else 0

    def start_of(self, counter: str, window: int) -> int:
        """Return the Unix time at which a window starts. A day may have two midnights, or none."""
        if not counter.endswith("@1d"):
            return window * WINDOW_S
        midnights = [window * DAY_S - h * HOUR_S for h in (self.hours_before, self.hours_after)]
        return min(each for each in midnights if self.window_at(counter, each) == window)

    def describe(self, counter: str, window: int) -> str:
        """Return the `at` that selects a window: its local date, or else its start."""
        if counter.endswith("@1d"):
            return time.strftime("%Y-%m-%d", time.gmtime(window * DAY_S))
        return str(self.start_of(counter, window))


# These changes are in the past, so no new tz database will move them.
ZONES = [
    Zone("UTC", 1_711_843_200, 0, 0),  # only the midnight before 31 March 2024
    Zone("Europe/Berlin", 1_711_846_800, 1, 2),  # 31 March 2024, from 02:00 to 03:00
    Zone("Europe/Berlin", 1_729_990_800, 2, 1),  # 27 October 2024, from 03:00 to 02:00
    Zone("America/Havana", 1_710_046_800, -5, -4),  # 10 March 2024, from 00:00 to 01:00
    Zone("America/Havana", 1_730_610_000, -4, -5),  # 3 November 2024, from 01:00 to 00:00
    Zone("America/Santiago", 1_712_458_800, -3, -4),  # 6 April 2024, from 24:00 to 23:00
]


class Increment(NamedTuple):
    """What one node has counted for one entry of a request."""

    id: Id
    window: int
    amount: int
    member: str = ""


class Reset(NamedTuple):
    """A reset to `value`, or a deletion if `window` is None. `seen` is its node's vector."""

    id: Id
    window: int | None
    value: int
    seen: Vector


class Oracle:
    """Every write so far, by counter.

    Attributes:
        copies: By counter and then by entry of a request, each node's copy of that increment.
        resets: The resets and deletions of each counter.
    """

    def __init__(self) -> None:
        self.copies: dict[str, dict[object, list[Increment]]] = defaultdict(
            lambda: defaultdict(list)
        )
        self.resets: dict[str, list[Reset]] = defaultdict(list)

    def add_up(self, counter: str, vector: Vector) -> Counter[int]:
        """Return a counter's count in each window, for a node with this version vector."""
        if counter.endswith(":unique"):
            return Counter(window for window, _member in self.list_members(counter, vector))
        counts: Counter[int] = Counter()
        # Among concurrent resets, the greatest writer id wins, because its value is assigned last.
        for reset in sorted(self.resets[counter], key=lambda reset: reset.id.writer):
            if reset.value and reset.id.is_in(vector) and self._remains(counter, reset, vector):
                counts[reset.window] = reset.value
        for increment in self._list_increments(counter, vector):
            counts[increment.window] += increment.amount
        return counts

    def list_members(self, counter: str, vector: Vector) -> set[tuple[int, str]]:
        """Return the (window, member) pairs of a unique counter, for a node with this vector."""
        return {(each.window, each.member) for each in self._list_increments(counter, vector)}

    def _list_increments(self, counter: str, vector: Vector) -> Iterator[Increment]:
        for copies in self.copies[counter].values():
            applied = [copy for copy in copies if copy.id.is_in(vector)]
            if applied and self._remains(counter, max(applied), vector):
                yield max(applied)

    def _remains(self, counter: str, write: Increment | Reset, vector: Vector) -> bool:
        """Return whether `write` has survived all the resets and deletions in `vector`."""
        for reset in reversed(self.resets[counter]):
            is_in_scope = reset.window in (write.window, None) and reset is not write
            if is_in_scope and write.id.is_in(reset.seen) and reset.id.is_in(vector):
                return False
        return True

    def is_safe_to_restore(self, saved: Vector, running: list[Vector]) -> bool:
        """Return whether the counts must stay exact if a node loads a file with vector `saved`.

        `running` has the vectors of the running nodes. An increment that exists only in the file is
        a risk if it was retried elsewhere, or if its counter has been reset. The running nodes may
        already have dropped the idempotency key or the rows of the reset, which they would need to
        correct it.
        """

        def is_only_in_file(copy: Increment) -> bool:
            return copy.id.is_in(saved) and not any(map(copy.id.is_in, running))

        for counter, entries in self.copies.items():
            for copies in entries.values():
                is_fragile = len(copies) > 1 or self.resets[counter]
                if is_fragile and any(map(is_only_in_file, copies)):
                    return False
        return True
