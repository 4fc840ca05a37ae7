"""Reads a report's counters one by one, as a sum, or in groups. Any function may raise Rejected.

For each chunk of names (scanner.py), a report takes the store's lock, copies the counters, and
checks that no window has expired (time_ranges.py). It then adds up the copies while writes proceed.
"""

import sys
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from functools import partial, reduce
from itertools import batched, chain, groupby, islice

from counter.api.reports import older_counts, time_ranges
from counter.api.reports.groups import GroupOf, group_by_suffix
from counter.api.reports.report import Report
from counter.api.reports.scanner import Chunk, find_all_matches, list_chunks, scan_chunks
from counter.api.reports.time_ranges import FixedPeriod, TimeRange, require_one_suffix
from counter.store.snapshots import Snapshot

NO_LIMIT = sys.maxsize
NAMES_PER_EXPORT_CHUNK = 250  # Small chunks hold less memory for a client that stops reading.
# Sums and groups are copied in *parts*: snapshots that each combine up to this many counters. Small
# parts let a report yield to writes often, since it can pause only between snapshots.
COUNTERS_PER_PART = 50

Subset = tuple[str, list[str]]  # The name for a snapshot, and the counters that will share it.
Split = Callable[[Iterable[str]], Iterable[Subset]]
Copy = tuple[list[str], Snapshot]  # Some counters, and the snapshot that they share.
Total = tuple[str, int]  # A name, and its current count or its total over the report's period.


def read_listing(report: Report, start: str = "", limit: int = NO_LIMIT) -> Iterable[Total]:
    """Return the total of each counter (with ?by, each group), in name order from `start` on.

    Reading stops after `limit` totals. A caller that filters the totals afterwards, such as by
    value, would get too few, so it must leave out `limit` and stop iterating once it has enough.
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
    chunks = _copy_chunks(report, time_range, scan_chunks(report, start), _split_by_suffix, limit)
    return chain.from_iterable(_list_totals(report, copies) for copies in chunks)


def read_export(report: Report, matches: list[str]) -> Iterable[Snapshot]:
    """Return a snapshot of each counter or group, in name order.

    An export is streamed, and its status cannot change once the 200 has been sent. So all the
    matches are checked first, while an error can still be reported.
    """
    if len(matches) > report.chunk_size:  # An export of several chunks is not atomic anyway.
        report = replace(report, chunk_size=NAMES_PER_EXPORT_CHUNK)

    time_range = time_ranges.choose(report, matches)
    if time_range is None:
        return []
    older_counts.reject_if_left_out(report, time_range, matches)
    if group_of := report.criteria.group_of:
        return _read_groups(report, time_range, group_of, matches, start="")
    chunks = _copy_chunks(report, time_range, scan_chunks(report), _split_singly)
    return report.pace(_snapshots_of(chunks))


def read_sum(report: Report) -> Snapshot | None:
    """Return one snapshot with the sum of all matches, or None if nothing matches."""
    time_range = time_ranges.scan_and_choose(report, start="", limit=NO_LIMIT)
    if time_range is None:
        return None

    split = partial(_split_into_parts, group_by_suffix)
    whole: Snapshot | None = None
    suffixes = set()
    for copies in _copy_chunks(report, time_range, scan_chunks(report), split):
        if not copies:
            continue
        suffixes |= {part.suffix for _, part in copies}
        require_one_suffix(suffixes)
        for _, part in report.pace(copies):
            whole = part if whole is None else whole.add(part)

    if whole is None and isinstance(time_range, FixedPeriod):
        # All matches were idle in the period, but their sum still lists its windows.
        with report.store.snapshots.view() as view:
            return time_range.copy(view, f"*@{time_range.suffix.text}", [])
    return whole


def _copy_chunks(
    report: Report,
    time_range: TimeRange,
    chunks: Iterable[Chunk],
    split: Split,
    limit: int = NO_LIMIT,
) -> Iterator[list[Copy]]:
    """Yield the copies of each chunk, once they have passed the checks. All reports read this way.

    Args:
        time_range: Selects the matches that are *included*, and the windows to copy.
        chunks: The report's matches.
        split: Decides which of a chunk's included counters share a snapshot.
        limit: Stop after this many included counters.
    """
    remaining = limit
    for chunk in chunks:
        with chunk as (view, matches):
            included = islice(time_range.select(view, matches), remaining)
            copies = [(each, time_range.copy(view, name, each)) for name, each in split(included)]
            remaining -= sum(len(counters) for counters, _ in copies)
            if remaining == 0:  # The matches after the last copied one belong to the next page.
                last = max(counters[-1] for counters, _ in copies)
                matches = matches[: matches.index(last) + 1]
            time_range.check(matches)

        if not report.is_export:  # An export has checked all of its matches before its first byte.
            older_counts.reject_if_left_out(report, time_range, matches)
        yield copies
        if remaining == 0:
            return


def _snapshots_of(chunks: Iterable[list[Copy]]) -> Iterator[Snapshot]:
    return (snapshot for copies in chunks for _, snapshot in copies)


# Single counters


def _split_singly(counters: Iterable[str]) -> Iterable[Subset]:
    return ((counter, [counter]) for counter in counters)


def _split_by_suffix(counters: Iterable[str]) -> Iterable[Subset]:
    """Use one snapshot per suffix, since one per counter would cost more than adding it up."""
    by_suffix = defaultdict(list)
    for counter in counters:
        by_suffix[group_by_suffix(counter)].append(counter)
    return by_suffix.items()


def _list_totals(report: Report, copies: list[Copy]) -> list[Total]:
    """Return the total of each counter in a chunk, in name order."""
    totals: list[Total] = []
    for counters, snapshot in copies:
        totals += zip(counters, report.pace(snapshot.total_each()), strict=True)
    return sorted(totals) if len(copies) > 1 else totals


# Sums and groups


def _split_into_parts(group_of: GroupOf, counters: Iterable[str]) -> Iterable[Subset]:
    """Yield the counters of each part, with the name of their group."""
    for name, members in groupby(counters, key=group_of):
        for part in batched(members, COUNTERS_PER_PART, strict=False):
            yield name, list(part)


def _read_groups(
    report: Report, time_range: TimeRange, group_of: GroupOf, matches: list[str], start: str
) -> Iterator[Snapshot]:
    """Yield the sum of each group, in name order from `start` on."""
    parts = _copy_in_group_order(report, time_range, group_of, matches, start)
    for name, parts_of_group in groupby(report.pace(parts), key=lambda part: part.counter):
        if name >= start:
            yield reduce(Snapshot.add, parts_of_group)


def _copy_in_group_order(
    report: Report, time_range: TimeRange, group_of: GroupOf, matches: list[str], start: str
) -> Iterable[Snapshot]:
    """Return the parts of the groups, sorted by group. Some may precede `start`."""
    split = partial(_split_into_parts, group_of)
    if len(matches) <= report.chunk_size:
        # A small report must be atomic, but a batch write may have created a counter since the
        # matches were listed. So scan the names again while copying.
        parts = _snapshots_of(_copy_chunks(report, time_range, scan_chunks(report), split))
        return sorted(parts, key=lambda part: part.counter)

    # A large report sorts the names instead, so that it holds only one chunk of copies at a time.
    matches = sorted(matches, key=group_of)
    del matches[: bisect_left(matches, start, key=group_of)]
    return _snapshots_of(_copy_chunks(report, time_range, list_chunks(report, matches), split))
