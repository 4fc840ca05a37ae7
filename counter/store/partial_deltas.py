"""Collecting the pages of a delta, so that it is applied whole and leaves no gap.

Nearly every delta fits on one page. A long one, such as all of replica A for a node that joins,
cannot be applied page by page:

    1. A increments "visits" as its number 1, then 2,000 other counters, then "visits" again.
    2. A delta has only the latest total of each counter, so "visits" is on the last page.
    3. The first page ends at number 1,500. A node that applied it would claim to have A's first
       1,500 increments, although it lacks number 1.
"""

import threading
from collections import deque
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import TypeVar

from counter.crdt.changes import FROM_FILE, Delta, Entry, Reset, Source, VersionVector, WholeDelta
from counter.crdt.identifiers import Replica
from counter.crdt.packing import PackedRecord, pack_record, unpack_record

T = TypeVar("T")


@dataclass(slots=True)
class ReceivedPages:
    """The pages of one delta that have arrived so far. The fields are those of Delta."""

    page_end: int = 0
    through: int = 0
    entries: dict[str, Entry] = field(default_factory=dict)
    records: deque[PackedRecord] = field(default_factory=deque)
    resets: dict[str, Reset] = field(default_factory=dict)

    def extend(self, page: Delta) -> None:
        """Add the page that follows `page_end`."""
        self.page_end, self.through = page.page_end, page.through
        _append(self.entries, page.entries)
        self.records.extend(map(pack_record, page.records))
        _append(self.resets, page.resets)

    def finish(self, replica: Replica) -> WholeDelta:
        """Return the delta. Reading its records frees them, so they are never in memory twice."""
        records = (unpack_record(self.records.popleft()) for _ in range(len(self.records)))
        return WholeDelta(replica, self.through, self.entries, records, self.resets)


class PartialDeltas:
    """The deltas of which only some pages have arrived.

    Args:
        lock: The store's lock, which guards this object too.
        vector: The store's version vector, which the store keeps up to date.
    """

    def __init__(self, lock: threading.Lock, vector: VersionVector) -> None:
        self._lock = lock
        self._vector = vector
        self._pages: dict[tuple[Source, Replica], ReceivedPages] = {}

    def collect(self, page: Delta, source: Source) -> WholeDelta | None:
        """Add a page, and return its delta if that is now complete. The caller holds the lock."""
        key = (source, page.replica)
        pages = self._pages.get(key)
        applied = self._vector.get(page.replica, 0)
        if page.after <= applied:
            pages = self._pages[key] = ReceivedPages()  # this is a first page
        elif pages is None or pages.page_end != page.after:
            return None  # the page would leave a gap
        if page.through < pages.through:
            # This page is from an older snapshot than the earlier ones. A counter that was written
            # in between is near the start of the old snapshot and at the end of the new one, so
            # the new start plus the old end would lack it.
            return None
        pages.extend(page)
        if pages.page_end < pages.through:
            return None
        self._discard_through(page.replica, pages.through)
        return pages.finish(page.replica)

    def _discard_through(self, replica: Replica, sequence: int) -> None:
        """Free the pages, from any source, that a complete delta has made unnecessary."""
        for (source, other), pages in list(self._pages.items()):
            if other == replica and pages.page_end <= sequence:
                del self._pages[source, other]

    def received_from(self, source: Source) -> dict[Replica, int]:
        """Return the sequence at which each of a source's unfinished deltas should continue."""
        with self._lock:
            return {
                replica: pages.page_end
                for (sender, replica), pages in self._pages.items()
                if sender == source
            }

    def discard(self, keep: Collection[str]) -> None:
        """Free the pages from all peers except those whose node ids are in `keep`."""
        with self._lock:
            for source, replica in list(self._pages):
                if source != FROM_FILE and source.node_id not in keep:
                    del self._pages[source, replica]


def _append(items: dict[str, T], newer: Mapping[str, T]) -> None:
    """Like dict.update(), but replaced items move to the end."""
    for name in items.keys() & newer.keys():
        del items[name]
    items.update(newer)
