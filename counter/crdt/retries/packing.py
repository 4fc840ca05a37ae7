"""Keeps the rows of idempotency records compressed, both in a node and on their way to another.

As Python objects, a record takes 450 bytes. Compressed together with a hundred others, it takes
about 45. A node may have ten million records, so it never unpacks more than a few at a time.
"""

import heapq
import json
import zlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import chain

from counter.crdt.slots import KeySlot
from counter.crdt.table import Row, Rows

# A page is compressed at this size, which is about 100 records. Larger pages would compress better,
# but looking up a retried key would take longer.
PACK_CHARACTERS = 6000
PAGES_PER_RUN = 150
RUN_CHARACTERS = PAGES_PER_RUN * PACK_CHARACTERS  # split_rows() sorts this much at a time.


class PackedRows:
    """Some rows of idempotency records, compressed. Immutable, so readers need no lock."""

    __slots__ = ("_count", "_data")

    def __init__(self, rows: list[Row]) -> None:
        # Columns compress better than rows. A record's version is the same as its seq.
        _versions, *columns = zip(*rows, strict=True)
        self._data = zlib.compress(json.dumps(columns).encode(), level=zlib.Z_BEST_SPEED)
        self._count = len(rows)

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Row]:
        seqs, replicas, slots, values = json.loads(zlib.decompress(self._data))
        return map(Row, seqs, seqs, replicas, slots, values)


Run = list[Rows]  # Consecutive pages of one sequence of rows, oldest first.


@dataclass(frozen=True)
class MergedRuns:
    """The rows of several runs, oldest first. Iterating unpacks one page of each run at a time."""

    runs: list[Run]

    def __len__(self) -> int:
        return sum(len(page) for run in self.runs for page in run)

    def __iter__(self) -> Iterator[Row]:
        yield from heapq.merge(*(chain.from_iterable(run) for run in self.runs))


def split_rows(rows: Iterable[Row]) -> tuple[list[Row], Rows]:
    """Separate the idempotency records from the other rows of a message or a data file.

    The records may come in any order. They are sorted in runs, as in an external merge sort.

    Returns:
        The other rows in their original order, and the records, oldest first.
    """
    others = []
    runs = []
    unsorted = []
    characters = 0
    for row in rows:
        if not isinstance(row.slot, KeySlot):
            others.append(row)
            continue

        unsorted.append(row)
        characters += len(row.value)
        if characters >= RUN_CHARACTERS:
            runs.append(_pack_run(sorted(unsorted)))
            unsorted = []
            characters = 0

    last_page = sorted(unsorted)
    if not runs:
        return others, last_page  # Most messages have so few records that none is packed.
    return others, MergedRuns([*runs, [last_page]])


def _pack_run(rows: list[Row]) -> Run:
    rows_per_page = max(1, len(rows) // PAGES_PER_RUN)
    starts = range(0, len(rows), rows_per_page)
    return [PackedRows(rows[start : start + rows_per_page]) for start in starts]
