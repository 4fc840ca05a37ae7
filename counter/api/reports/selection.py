"""Reads the counters of a report (GET /counts or GET /sum) without blocking writes for long.

Copying all the matches at once would hold the store's lock for too long, and take too much memory.
So, much like SCAN in Redis, a report walks the sorted names in *pages* of up to 1,000. These are
internal, and unrelated to the pages that a client requests with ?limit. For each page, the report

    1. takes the store's lock, and copies the counters that match its criteria (criteria.py),
    2. releases the lock, and checks that no window of the period has expired (coverage.py),
    3. adds the copies to its result, while writes proceed.

Each page is copied atomically, but writes can land between pages. A report of several pages may
therefore include only part of a batch write.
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
# An export that exceeds one page is not atomic anyway, so it uses smaller pages. That reduces the
# memory held for a client that stops reading.
COUNTERS_PER_EXPORT_PAGE = 250
# Sums and groups are copied in *parts*: snapshots that each combine up to this many counters. Small
# parts let a report yield to writes often, since it can pause only between snapshots.
COUNTERS_PER_PART = 50

BY_NAME = attrgetter("counter")


class Selection:
    """Yields snapshots of the counters that one report matches. Any method may raise Rejected.

    A snapshot covers the report's period. Without a period, it covers the current window or, in a
    CSV export, every window that has not expired.

    Attributes:
        criteria: The conditions in the query, including the period.
        completeness: The response fields `nodes` or `joining`, from freshness.wait().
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

        # Three kinds of report scan the names before copying anything. An export should find errors
        # before it sends its 200. ?last=all depends on the shortest retention of any match. And ?by
        # needs the names sorted by group.
        self._matches_by_group: list[str] = []  # only for ?by with more than a page of matches
        if is_export or request.query.get("last") == "all" or self.criteria.group_of:
            matches = list(self._list_matches())
            self.coverage.check()
            if is_export and len(matches) > COUNTERS_PER_PAGE:
                self._page_size = COUNTERS_PER_EXPORT_PAGE
            if self.criteria.group_of and len(matches) > COUNTERS_PER_PAGE:
                self._matches_by_group = sorted(matches, key=self.criteria.group_of)

    def read(self, start: str = "", limit: int | None = None) -> Iterator[Snapshot]:
        """Return a snapshot of each counter (with ?by, each group), in name order from `start` on.

        `limit` stops the scan after that many counters, skipping those with no writes in the
        period. It is ignored for groups. Pass `limit` only if you keep every snapshot: any that you
        filter out afterwards still count toward it, so the listing would end too early.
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

    # Scanning the names

    def _read_by_name(
        self, *, start: str = "", limit: int | None = None, group_of: GroupOf | None = None
    ) -> Iterator[Snapshot]:
        """Yield a snapshot of each match or, with `group_of`, of each part of a group."""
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
                # Nothing matches from `start` on, so learn the window width from an earlier match.
                next(self._list_matches(), None)
            # Checking the period needs that width, so defer it until a match or the last page.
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
        """Yield the name of each match and record it in `coverage`, without copying any counts."""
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
        # check() fails if the window in which the report began has expired. With short windows such
        # as @1s, that can happen during a slow export, so exports check the clock only up front.
        if self._is_export:
            self.coverage.check_period()
        else:
            self.coverage.check()

    def _pause_or_abort(self) -> None:
        """Let writes run between pages. Raises Rejected if the report has to be aborted."""
        if self._request.http.has_disconnected():
            raise Invalid(
                "the caller has closed its side of the connection;"
                " keep it open until the report has arrived"
            )
        long_requests.admit(self._node, self._request.http, self._request.grant)
        time.sleep(YIELD_S)  # Locks are not fair, so a waiting write needs time to get in.

        # Authenticate again, because the access token may have been revoked during a slow export.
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
            # The matches fit in one page. List them again while copying, because a batch write may
            # have created a counter since __init__(), and the old list would omit that counter.
            parts = iter(sorted(self._read_by_name(group_of=group_of), key=BY_NAME))

        for name, parts_of_group in groupby(parts, key=BY_NAME):
            group = reduce(Snapshot.add, parts_of_group)
            if self._is_export and not self.criteria.period:
                # A counter of this group may have expired completely. The sums before the cutoff
                # would then be too low, so leave those windows out.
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
