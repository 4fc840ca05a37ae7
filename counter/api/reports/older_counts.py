"""Makes a report with ?last=all fail if it would leave out counts that are still kept.

All counters in a report share one period, so ?last=all begins with the oldest window that every
match keeps. Suppose that views/a@1d has a month of counts, and that a rate limiter then creates
limits:bob@1d, which keeps only yesterday and today. A report of both would have two days of views,
and nothing would show that the others are missing.

Retentions that differ are no reason to fail, since the older windows may have no counts.
"""

from collections.abc import Iterator
from itertools import batched

from counter.api.reports.report import Report
from counter.api.reports.time_ranges import FixedPeriod, TimeRange, split_by_retention
from counter.errors import Reason, Rejected


def require_none(report: Report, time_range: TimeRange, matches: list[str]) -> None:
    """With ?last=all, raise Rejected if a match has a count other than 0 before the time range.

    The caller must not hold the store's lock.
    """
    period = report.criteria.period
    if not (period and period.is_all and isinstance(time_range, FixedPeriod)):
        return

    start = time_range.windows.start
    for counter in report.pace(_find_candidates(report, time_range, matches)):
        # A written window may have been reset to 0, or have expired and await its deletion.
        snapshot = report.store.snapshots.take(counter, report.now)
        if any(snapshot.by_window(range(snapshot.windows.start, start)).values()):
            since = report.store.calendar.label(time_range.suffix.width, start)
            detail = (
                f"not all matching counters are kept from before {since}, but {counter} has older"
                " counts; give a narrower prefix, or export without a period and without groups,"
                " which has everything"
            )
            raise Rejected(Reason.WINDOW_EXPIRED, detail, since=since, name=counter)


def _find_candidates(report: Report, period: FixedPeriod, matches: list[str]) -> Iterator[str]:
    """Yield the matches that are kept for longer than a period, and were written before it."""
    for retention, counters in split_by_retention(report, period.suffix, matches):
        if retention < len(period.windows):  # The period also has the current window.
            continue
        for chunk in report.pace(batched(counters, report.chunk_size, strict=False)):
            with report.store.snapshots.view() as view:
                written = list(view.select_written_before(chunk, period.windows.start))
            yield from written
