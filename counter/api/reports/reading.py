"""Reads a report's counters one by one, as a sum, or in groups. Any function may raise Rejected.

For each chunk of names (scanner.py), a report takes the store's lock, copies the counters, and
checks that no window has expired (time_ranges.py). It then adds up the copies while writes proceed.
"""

import sys
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import reduce
from itertools import chain, groupby, islice

from counter.api.reports import older_counts, time_ranges
from counter.api.reports.groups import GroupOf, group_by_name, group_by_suffix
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
Copy = tuple[list[str], Snapshot]  # Some counters, and the snapshot that they share.
Total = tuple[str, int]  # A name, and its current count or its total over the report's period.


def read_listing(report: Report, start: str = "", limit: int = NO_LIMIT) -> Iterable[Total]:
    """Return the total of each counter (with ?by, each group), in name order from `start` on.

    Pass `limit` only if you keep every total, since any that you filter out count toward it.
    """
    if group_of := report.criteria.group_of:
        matches = find_all_matches(report)
        time_range = time_ranges.choose(report, matches)
        if time_range is None:
            return []
        groups = islice(_read_groups(report, time_range, group_of, matches, start), limit)
        return ((group.counter, group.total(group.windows)) for group in groups)

    time_range = time_ranges.scan_and_choose(report, start, limit)
    if time_range is None:
        return []
    # A snapshot for each counter would cost more than adding up its amounts, so a chunk's counters
    # share one snapshot for each suffix.
    chunks = _copy_counters(report, time_range, group_by_suffix, start, limit)
    return chain.from_iterable(_list_totals(report, copies) for copies in chunks)


def read_export(report: Report, matches: list[str]) -> Iterable[Snapshot]:
    """Return a snapshot of each counter or group, in name order.

    All the matches are checked first, so that an error precedes the 200.
    """
    if len(matches) > report.chunk_size:  # An export of several chunks is not atomic anyway.
        report = replace(report, chunk_size=NAMES_PER_EXPORT_CHUNK)

    time_range = time_ranges.choose(report, matches)
    if time_range is None:
        return []
    older_counts.require_none(report, time_range, matches)
    if group_of := report.criteria.group_of:
        return _read_groups(report, time_range, group_of, matches, start="")
    chunks = _copy_counters(report, time_range, group_by_name, start="", limit=NO_LIMIT)
    return report.pace(snapshot for copies in chunks for _, snapshot in copies)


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


def _check_older_counts(report: Report, time_range: TimeRange, chunk: list[str]) -> None:
    if not report.is_export:  # An export has checked all of its matches before its first byte.
        older_counts.require_none(report, time_range, chunk)


# Single counters


def _copy_counters(
    report: Report, time_range: TimeRange, group_of: GroupOf, start: str, limit: int
) -> Iterator[list[Copy]]:
    """Copy the first `limit` included counters from `start` on, and yield each chunk's copies.

    Within a chunk, the counters to which `group_of` gives the same name share one snapshot.
    """
    scanner = Scanner(report, start)
    remaining = limit
    while scanner.has_more and remaining > 0:
        with scanner.next_chunk() as (view, names):
            matches = list(report.criteria.select(names))
            included = list(islice(time_range.select(view, matches), remaining))
            remaining -= len(included)
            if remaining == 0:  # The other matches belong to the next page.
                del matches[matches.index(included[-1]) + 1 :]

            groups = defaultdict(list)
            for counter in included:
                groups[group_of(counter)].append(counter)
            copies = [(each, time_range.copy(view, name, each)) for name, each in groups.items()]
            time_range.check(matches)
        _check_older_counts(report, time_range, matches)
        yield copies


def _list_totals(report: Report, copies: list[Copy]) -> list[Total]:
    """Return the total of each counter in a chunk, in name order."""
    totals: list[Total] = []
    for counters, snapshot in copies:
        totals += zip(counters, report.pace(snapshot.total_each()), strict=True)
    return sorted(totals) if len(copies) > 1 else totals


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
        _check_older_counts(report, time_range, chunk)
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
            matches = list(report.criteria.select(names))
            parts = _copy_parts(view, time_range, group_of, matches)
        _check_older_counts(report, time_range, matches)
        yield parts


def _copy_parts(view: View, time_range: TimeRange, group_of: GroupOf, counters: list[str]) -> Parts:
    """Copy and check one chunk of matches. Each part is named after its group."""
    parts = []
    for name, members in groupby(time_range.select(view, counters), key=group_of):
        while part := list(islice(members, COUNTERS_PER_PART)):
            parts.append(time_range.copy(view, name, part))
    if counters and not parts:  # Even a sum of idle counters lists its windows.
        parts.append(time_range.copy(view, group_of(counters[0]), []))
    time_range.check(counters)
    return parts
