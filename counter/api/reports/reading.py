"""Reads a report's counters one by one, as a sum, or in groups. Any function may raise Rejected.

For each chunk of names (scanner.py), a report takes the store's lock, copies the counters, and
checks that no window has expired (time_ranges.py). It then adds up the copies while writes proceed.
"""

import sys
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from functools import reduce
from itertools import chain, groupby, islice

from counter.api.reports import time_ranges
from counter.api.reports.groups import GroupOf, group_by_suffix
from counter.api.reports.report import Report
from counter.api.reports.scanner import Scanner, find_all_matches
from counter.api.reports.time_ranges import TimeRange, require_one_suffix
from counter.store.snapshots import Snapshot, View

NO_LIMIT = sys.maxsize
NAMES_PER_EXPORT_CHUNK = 250  # Small chunks hold less memory for a client that stops reading.
# Sums and groups are copied in *parts*: snapshots that each combine up to this many counters. Small
# parts let a report yield to writes often, since it can pause only between snapshots.
COUNTERS_PER_PART = 50
Parts = list[Snapshot]


def read_listing(report: Report, start: str = "", limit: int = NO_LIMIT) -> Iterator[Snapshot]:
    """Return a snapshot of each counter (with ?by, each group), in name order from `start` on.

    Pass `limit` only if you keep every snapshot, since any that you filter out count toward it.
    """
    if group_of := report.criteria.group_of:
        matches = find_all_matches(report)
        time_range = time_ranges.choose(report, matches)
        return islice(_read_groups(report, time_range, group_of, matches, start), limit)
    time_range = time_ranges.choose_for_scan(report, start, limit)
    return _read_counters(report, time_range, start, limit)


def read_export(report: Report, matches: list[str]) -> Iterator[Snapshot]:
    """Like read_listing(), but check all the matches first, so that an error precedes the 200."""
    if len(matches) > report.chunk_size:  # The export is not atomic anyway.
        report = report._replace(chunk_size=NAMES_PER_EXPORT_CHUNK)
    time_range = time_ranges.choose(report, matches)
    if group_of := report.criteria.group_of:
        return _read_groups(report, time_range, group_of, matches, start="")
    return _read_counters(report, time_range, start="", limit=NO_LIMIT)


def read_sum(report: Report) -> Snapshot | None:
    """Return one snapshot with the sum of all matches, or None if nothing matches."""
    time_range = time_ranges.choose_for_scan(report, start="", limit=NO_LIMIT)
    whole: Snapshot | None = None
    suffixes = set()
    for parts in _scan_parts(report, time_range, group_by_suffix):
        suffixes |= {part.suffix for part in parts}
        for part in report.pace(parts):
            require_one_suffix(suffixes)
            whole = part if whole is None else whole.add(part)
    return whole


def _read_counters(
    report: Report, time_range: TimeRange, start: str, limit: int
) -> Iterator[Snapshot]:
    scanner = Scanner(report, start)
    remaining = limit
    while scanner.has_more and remaining > 0:
        seen, snapshots = [], []
        with scanner.next_chunk() as (view, matches):
            for counter in matches:
                seen.append(counter)
                if time_range.includes(view, counter):
                    snapshots.append(time_range.copy(view, counter, [counter]))
                    remaining -= 1
                if remaining == 0:
                    break
            time_range.check(seen)
        yield from report.pace(snapshots)


def _read_groups(
    report: Report, time_range: TimeRange, group_of: GroupOf, matches: list[str], start: str
) -> Iterator[Snapshot]:
    parts: Iterable[Snapshot]
    if len(matches) > report.chunk_size:
        matches = sorted(matches, key=group_of)
        matches = matches[bisect_left(matches, start, key=group_of) :]
        parts = chain.from_iterable(_look_up_parts(report, time_range, group_of, matches))
    else:
        # A small report must be atomic, but a batch write may have created a counter since
        # `matches` was listed. So scan the names again while copying, and sort the copies instead.
        parts = chain.from_iterable(_scan_parts(report, time_range, group_of))
        parts = sorted(parts, key=lambda part: part.counter)

    for name, parts_of_group in groupby(report.pace(parts), key=lambda part: part.counter):
        group = reduce(Snapshot.add, parts_of_group)
        if group.counter_count > 0 and name >= start:
            yield group


def _scan_parts(report: Report, time_range: TimeRange, group_of: GroupOf) -> Iterator[Parts]:
    """Yield the parts of each chunk of a new scan."""
    scanner = Scanner(report)
    while scanner.has_more:
        with scanner.next_chunk() as (view, matches):
            parts = _copy_parts(view, time_range, group_of, list(matches))
        yield parts


def _look_up_parts(
    report: Report, time_range: TimeRange, group_of: GroupOf, matches: list[str]
) -> Iterator[Parts]:
    """Yield the parts of each chunk of `matches`."""
    for first in range(0, len(matches), report.chunk_size):
        counters = matches[first : first + report.chunk_size]
        report.pause_or_abort()
        with report.store.snapshots.view() as view:
            parts = _copy_parts(view, time_range, group_of, counters)
        yield parts


def _copy_parts(view: View, time_range: TimeRange, group_of: GroupOf, counters: list[str]) -> Parts:
    parts = []
    for name, members in groupby(counters, key=group_of):
        while part := list(islice(members, COUNTERS_PER_PART)):
            included = [counter for counter in part if time_range.includes(view, counter)]
            parts.append(time_range.copy(view, name, included))
    time_range.check(counters)
    return parts
