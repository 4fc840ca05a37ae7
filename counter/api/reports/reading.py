"""Reads a report's counters one by one, as a sum, or in groups. Any function may raise Rejected.

For each chunk of names (scanner.py), a report takes the store's lock, copies the counters, and
checks that no window has expired (time_ranges.py). It then adds up the copies while writes proceed.
"""

import sys
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from dataclasses import replace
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


def read_listing(report: Report, start: str = "", limit: int = NO_LIMIT) -> Iterable[Snapshot]:
    """Return a snapshot of each counter (with ?by, each group), in name order from `start` on.

    Pass `limit` only if you keep every snapshot, since any that you filter out count toward it.
    """
    if group_of := report.criteria.group_of:
        matches = find_all_matches(report)
        time_range = time_ranges.choose(report, matches)
        if time_range is None:
            return []
        return islice(_read_groups(report, time_range, group_of, matches, start), limit)

    time_range = time_ranges.scan_and_choose(report, start, limit)
    if time_range is None:
        return []
    return _read_counters(report, time_range, start, limit)


def read_export(report: Report, matches: list[str]) -> Iterable[Snapshot]:
    """Like read_listing(), but check all the matches first, so that an error precedes the 200."""
    if len(matches) > report.chunk_size:  # An export of several chunks is not atomic anyway.
        report = replace(report, chunk_size=NAMES_PER_EXPORT_CHUNK)

    time_range = time_ranges.choose(report, matches)
    if time_range is None:
        return []
    if group_of := report.criteria.group_of:
        return _read_groups(report, time_range, group_of, matches, start="")
    return _read_counters(report, time_range, start="", limit=NO_LIMIT)


def read_sum(report: Report) -> Snapshot | None:
    """Return one snapshot with the sum of all matches, or None if nothing matches."""
    time_range = time_ranges.scan_and_choose(report, start="", limit=NO_LIMIT)
    if time_range is None:
        return None

    whole: Snapshot | None = None
    suffixes = set()
    for parts in _scan_parts(report, time_range, group_by_suffix):
        if not parts:
            continue
        suffixes |= {part.suffix for part in parts}
        require_one_suffix(suffixes)
        for part in report.pace(parts):
            whole = part if whole is None else whole.add(part)
    return whole


def _read_counters(
    report: Report, time_range: TimeRange, start: str, limit: int
) -> Iterator[Snapshot]:
    """Yield a snapshot of each of the first `limit` included counters from `start` on."""
    scanner = Scanner(report, start)
    remaining = limit
    while scanner.has_more and remaining > 0:
        matches, snapshots = [], []
        with scanner.next_chunk() as (view, names):
            for counter in filter(report.criteria.matches, names):
                matches.append(counter)
                if time_range.includes(view, counter):
                    snapshots.append(time_range.copy(view, counter, [counter]))
                    remaining -= 1
                if remaining == 0:
                    break
            time_range.check(matches)
        yield from report.pace(snapshots)


# Sums and groups


def _read_groups(
    report: Report, time_range: TimeRange, group_of: GroupOf, matches: list[str], start: str
) -> Iterator[Snapshot]:
    """Yield the sum of each group, in name order from `start` on."""
    if len(matches) > report.chunk_size:
        parts = _copy_groups_in_chunks(report, time_range, group_of, matches, start)
    else:
        parts = _copy_groups_at_once(report, time_range, group_of)

    for name, parts_of_group in groupby(report.pace(parts), key=lambda part: part.counter):
        group = reduce(Snapshot.add, parts_of_group)
        if group.counter_count > 0 and name >= start:
            yield group


def _copy_groups_in_chunks(
    report: Report, time_range: TimeRange, group_of: GroupOf, matches: list[str], start: str
) -> Iterable[Snapshot]:
    """Yield the parts of a large report in group order, holding one chunk of copies at a time."""
    matches = sorted(matches, key=group_of)
    first = bisect_left(matches, start, key=group_of)
    for offset in range(first, len(matches), report.chunk_size):
        chunk = matches[offset : offset + report.chunk_size]
        report.pause_or_abort()
        with report.store.snapshots.view() as view:
            parts = _copy_parts(view, time_range, group_of, chunk)
        yield from parts


def _copy_groups_at_once(
    report: Report, time_range: TimeRange, group_of: GroupOf
) -> Iterable[Snapshot]:
    """Return the parts of a small report in group order.

    A small report must be atomic, but a batch write may have created a counter since the matches
    were listed. So this scans the names again while it copies.
    """
    parts = chain.from_iterable(_scan_parts(report, time_range, group_of))
    return sorted(parts, key=lambda part: part.counter)


def _scan_parts(report: Report, time_range: TimeRange, group_of: GroupOf) -> Iterator[Parts]:
    """Yield the parts of each chunk of a new scan."""
    scanner = Scanner(report)
    while scanner.has_more:
        with scanner.next_chunk() as (view, names):
            matches = list(filter(report.criteria.matches, names))
            parts = _copy_parts(view, time_range, group_of, matches)
        yield parts


def _copy_parts(view: View, time_range: TimeRange, group_of: GroupOf, counters: list[str]) -> Parts:
    """Copy and check one chunk of matches. Each part is named after its group."""
    parts = []
    for name, members in groupby(counters, key=group_of):
        while part := list(islice(members, COUNTERS_PER_PART)):
            included = [counter for counter in part if time_range.includes(view, counter)]
            parts.append(time_range.copy(view, name, included))
    time_range.check(counters)
    return parts
