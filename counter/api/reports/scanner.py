"""Finds the counters of a report (GET /counts or GET /sum) without blocking writes for long.

Reading all the matches at once would hold the store's lock for too long, and take too much memory.
So, like SCAN in Redis, a report walks the sorted names in *chunks*, and releases the lock between
them. Each chunk is read atomically, but a report of several chunks may see part of a batch write.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import islice
from typing import NamedTuple

from counter.api import freshness, long_requests
from counter.api.reports.criteria import Criteria, parse_criteria
from counter.api.router import Request
from counter.node.node import Node
from counter.store.snapshots import Item, View
from counter.store.store import Store

NAMES_PER_CHUNK = 1000  # docs/guarantees.md promises an atomic report up to this many.


class Report(NamedTuple):
    """One request for a report, and the values that stay fixed while the report is read."""

    node: Node
    request: Request
    criteria: Criteria
    completeness: dict[str, object]  # The response fields from freshness.wait().
    now: float  # The Unix time that decides which windows are current.
    chunk_size: int
    is_export: bool

    @property
    def store(self) -> Store:
        return self.node.store

    def pace(self, items: Iterable[Item]) -> Iterator[Item]:
        """Yield the items of a long loop, with pauses for writes. Do not hold the store's lock."""
        return self.store.snapshots.pace(items)

    def pause(self) -> None:
        """Let writes run between two chunks. Raises Rejected if the report has to be aborted."""
        prefixes = self.criteria.readable_prefixes
        long_requests.pause_or_abort(self.node, self.request.http, self.request.grant, prefixes)


def begin_report(node: Node, request: Request, *, is_export: bool = False) -> Report:
    """Parse a request, and wait for the writes that ?after or ?fresh asks for. Raises Rejected."""
    criteria = parse_criteria(request, node.store.calendar)
    completeness = freshness.wait(node, request)
    now = node.clock.time()
    return Report(node, request, criteria, completeness, now, NAMES_PER_CHUNK, is_export)


class Scanner:
    """A cursor over the names that match a report, in sorted order from `start` on."""

    def __init__(self, report: Report, start: str = "") -> None:
        self.has_more = True
        self._report = report
        self._start = start
        self._cursor = start  # Where the next chunk begins.

    @contextmanager
    def next_chunk(self) -> Iterator[tuple[View, Iterator[str]]]:
        """Hold the store's lock, and provide a view of the store and the next chunk's matches.

        Both read the live store, so they are valid only under the lock, inside the `with` block.
        """
        report = self._report
        if self._cursor != self._start:
            report.pause()
        with report.store.snapshots.view() as view:
            names = view.list_counters(report.criteria.readable_prefixes, self._cursor)
            yield view, filter(report.criteria.matches, islice(names, report.chunk_size))
            self._cursor = next(names, "")
            self.has_more = bool(self._cursor)


def find_all_matches(report: Report) -> list[str]:
    scanner = Scanner(report)
    found: list[str] = []
    while scanner.has_more:
        with scanner.next_chunk() as (_view, matches):
            found += matches
    return found


def find_first_matches(report: Report, start: str, limit: int) -> list[str]:
    """Return up to `limit` matches from `start` on, all from the first chunk that has any."""
    scanner = Scanner(report, start)
    found: list[str] = []
    while scanner.has_more and not found:
        with scanner.next_chunk() as (_view, matches):
            found += islice(matches, limit)
    return found
