"""Reading the counters of a report, one *page* of up to 1,000 names at a time.

For each page, a report

    1. takes the store's lock, and copies the counters that match its criteria (criteria.py),
    2. checks that none of them has lost a window of the period (coverage.py),
    3. adds them to its result without the lock, so that writes can go ahead.

A report thus holds one page, its result, and at most the names of its other matches. Each page is
copied atomically, so only a report of several pages can show part of a batch.
"""

import time
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from functools import reduce
from itertools import groupby, islice
from operator import attrgetter

from counter.api import freshness, long_requests
from counter.api.reports.coverage import Coverage
from counter.api.reports.criteria import Criteria, parse_criteria
from counter.api.reports.groups import GroupOf, group_by_suffix
from counter.api.router import Request
from counter.errors import Invalid
from counter.model.names import suffix_of
from counter.model.windows import MAX_TIME
from counter.node.node import Node
from counter.store.snapshots import Snapshot, View
from counter.store.state import YIELD_S

COUNTERS_PER_PAGE = 1000  # docs/guarantees.md promises an atomic report up to this many.
# A larger export is not atomic anyway, and a caller that stops reading leaves its page in memory.
COUNTERS_PER_EXPORT_PAGE = 250
# A sum or a group is copied in parts of this many counters. A report can pause only between parts.
COUNTERS_PER_PART = 50

BY_NAME = attrgetter("counter")


class Selection:
    """The counters that a request asks for. Use it for one report. Each step may raise Rejected.

    Each snapshot has the windows of the period. Without a period, a snapshot has the current
    window, or in an export every window that is kept.

    Attributes:
        criteria: The conditions in the query, including the period.
        completeness: The response fields that say how many nodes the report covers.
        coverage: Checks the matches read so far. An export records every match up front.
    """

    def __init__(self, node: Node, request: Request, *, is_export: bool = False) -> None:
        self.criteria: Criteria = parse_criteria(request, node.store.calendar)
        self.completeness = freshness.wait(node, request)
        self._node = node
        self._request = request
        self._is_export = is_export
        self._page_size = COUNTERS_PER_PAGE
        self._store = node.store
        self._now = node.clock.time()
        self.coverage = Coverage(node, self.criteria, self._now)

        # Some reports go through the names first: an export has to find any error before it sends
        # its status, ?last=all needs the windows that all matches keep, and ?by sorts by group.
        self._matches_by_group: list[str] = []  # only for ?by with more than a page of matches
        if is_export or request.query.get("last") == "all" or self.criteria.group_of:
            matches = list(self._list_matches())
            self.coverage.check()
            if is_export and len(matches) > COUNTERS_PER_PAGE:
                self._page_size = COUNTERS_PER_EXPORT_PAGE
            if self.criteria.group_of and len(matches) > COUNTERS_PER_PAGE:
                self._matches_by_group = sorted(matches, key=self.criteria.group_of)

    def read(self, start: str = "", limit: int | None = None) -> Iterator[Snapshot]:
        """Return a snapshot of each counter from `start` on in name order, or of each group.

        `limit` ends the reading after that many counters that are not idle. Groups ignore it.
        """
        if self.criteria.group_of:
            return self._read_groups(self.criteria.group_of, start)
        return self._read_by_name(start=start, limit=limit)

    def read_sum(self) -> Snapshot | None:
        """Return one snapshot with the sum of all matches, or None if nothing matches."""
        whole: Snapshot | None = None
        for part in self._read_by_name(group_of=group_by_suffix):
            self.coverage.require_one_suffix()
            whole = part if whole is None else whole.add(part)
        return whole

    # Going through the names

    def _read_by_name(
        self, *, start: str = "", limit: int | None = None, group_of: GroupOf | None = None
    ) -> Iterator[Snapshot]:
        """Yield a snapshot of each match, or with `group_of` snapshots of parts of their groups."""
        page_start = start
        while True:
            with self._store.snapshots.view() as view:
                names = view.list_counters(self.criteria.readable_prefixes, page_start)
                matches = self._record_matches(islice(names, self._page_size))
                if limit is not None:  # The iterators are lazy, so any further names stay unread.
                    matches = islice(self._keep_active(view, matches), limit)
                page = self._copy_page(view, list(matches), group_of)
                next_name = next(names, None)

            if next_name is None and start and not self.coverage.suffixes:
                # Nothing matches from `start` on. Record an earlier match, to learn the width.
                next(self._list_matches(), None)
            # The check needs the width, so it waits for the first match or else for the last page.
            if self.coverage.suffixes or next_name is None:
                self._check_page()
            yield from self._store.snapshots.pace(page)

            if limit is not None:
                limit -= len(page)
            if next_name is None or limit == 0:
                return
            page_start = next_name
            self._pause_or_abort()

    def _list_matches(self) -> Iterator[str]:
        """Record and yield the name of each match, without copying any counter."""
        start = ""
        while True:
            with self._store.snapshots.view() as view:
                names = view.list_counters(self.criteria.readable_prefixes, start)
                page = list(islice(names, self._page_size))
                next_name = next(names, None)
            yield from self._record_matches(page)
            if next_name is None:
                return
            start = next_name
            self._pause_or_abort()

    def _record_matches(self, counters: Iterable[str]) -> Iterator[str]:
        for counter in counters:
            suffix = suffix_of(counter)
            if self.criteria.matches(counter, suffix):
                self.coverage.record(counter, suffix)
                yield counter

    def _check_page(self) -> None:
        # The clock check fails if the window of the report's start time has expired. An export may
        # outlast a window such as "@1s", so it checks the clock only before its first page.
        if self._is_export:
            self.coverage.check_period()
        else:
            self.coverage.check()

    def _pause_or_abort(self) -> None:
        """Pause between two pages, or raise Rejected if the report should not go on."""
        if self._request.http.has_disconnected():
            raise Invalid("the caller has closed its side of the connection")
        long_requests.admit(self._node, self._request.http, self._request.grant)
        time.sleep(YIELD_S)  # Locks are not fair, so a waiting write needs time to get in.

        # A caller that reads an export slowly may lose its token in the meantime.
        grant = self._node.tokens.authenticate(self._request.http.headers.get("authorization"))
        if not all(prefix.startswith(grant.read) for prefix in self.criteria.readable_prefixes):
            raise grant.denial("read all of this report any more")

    # Copying

    def _copy_page(
        self, view: View, counters: list[str], group_of: GroupOf | None
    ) -> list[Snapshot]:
        """Return one snapshot per counter or, with `group_of`, one per part of a group."""
        if group_of is None:
            return [self._copy(view, counter, [counter]) for counter in counters]

        parts = []
        for name, members in groupby(counters, key=group_of):
            while part := list(islice(members, COUNTERS_PER_PART)):
                parts.append(self._copy(view, name, list(self._keep_active(view, part))))
        return parts

    def _copy(self, view: View, name: str, counters: list[str]) -> Snapshot:
        suffix = suffix_of(name)
        if self.criteria.period:
            windows = self.coverage.resolve_period(self.criteria.period)
        elif self._is_export:  # Future windows are included, since a client's clock may be ahead.
            kept = [self._store.cutoffs.kept(counter, suffix, self._now) for counter in counters]
            windows = range(max((each.start for each in kept), default=0), MAX_TIME)
        else:
            current = self._store.calendar.window_at(suffix.width, self._now)
            windows = range(current, current + 1)
        return view.copy(name, suffix, counters, windows)

    def _keep_active(self, view: View, counters: Iterable[str]) -> Iterator[str]:
        """Yield the counters written in the period, or without a period those that still exist."""
        period = self.criteria.period
        for counter in counters:
            if period is None:
                is_active = view.has_counter(counter)
            else:
                is_active = view.is_written(counter, self.coverage.resolve_period(period))
            if is_active:
                yield counter

    # Groups

    def _read_groups(self, group_of: GroupOf, start: str) -> Iterator[Snapshot]:
        if self._matches_by_group:
            parts = self._read_group_parts(group_of, start)
        else:
            # List the names again under the lock, so that a batch that has just created a counter
            # is included whole.
            parts = iter(sorted(self._read_by_name(group_of=group_of), key=BY_NAME))

        for name, parts_of_group in groupby(parts, key=BY_NAME):
            group = reduce(Snapshot.add, parts_of_group)
            if self._is_export and not self.criteria.period:
                # Drop the windows to which a fully expired counter may have contributed.
                prefix, _, _ = name.partition("*")
                group.drop_before(self._store.cutoffs.first_intact(prefix, group.suffix))
            if group.counter_count > 0 and name >= start:
                yield group

    def _read_group_parts(self, group_of: GroupOf, start: str) -> Iterator[Snapshot]:
        """Yield the parts of the groups from `start` on, one group after the other."""
        first = bisect_left(self._matches_by_group, start, key=group_of)
        counters = islice(self._matches_by_group, first, None)
        while names := list(islice(counters, self._page_size)):
            self._pause_or_abort()
            with self._store.snapshots.view() as view:
                page = self._copy_page(view, names, group_of)
            self._check_page()
            yield from self._store.snapshots.pace(page)
