"""Makes a report with ?last=all fail if it would leave out counts that are still kept.

All counters in a report share one period, so ?last=all begins with the oldest window that every
match keeps. Suppose that views/a@1d has a month of counts, and that a rate limiter then creates
limits:bob@1d, which keeps only yesterday and today. A report of both would have two days of views,
and nothing would show that the others are missing.

Retentions that differ are no reason to fail, since the older windows may have no counts.
"""

from counter.api.reports.report import Report
from counter.api.reports.time_ranges import FixedPeriod, TimeRange, list_retentions
from counter.errors import Reason, Rejected


def require_none(report: Report, time_range: TimeRange, matches: list[str]) -> None:
    """With ?last=all, raise Rejected if a match has a count other than 0 before the time range.

    The caller must not hold the store's lock.
    """
    period = report.criteria.period
    if not (matches and period and period.is_all and isinstance(time_range, FixedPeriod)):
        return
    suffix, windows = time_range.suffix, time_range.windows
    longest_retention = max(list_retentions(report, suffix, matches))
    older = range(windows[-1] - longest_retention, windows.start)
    if not older:
        return

    snapshots = report.store.snapshots
    for offset in report.pace(range(0, len(matches), report.chunk_size)):
        with snapshots.view() as view:
            candidates = list(
                view.select_written(matches[offset : offset + report.chunk_size], older)
            )

        # A written window may have been reset to 0, or have expired and await its deletion.
        for counter in report.pace(candidates):
            snapshot = snapshots.take(counter, report.now)
            if any(snapshot.by_window(range(snapshot.windows.start, windows.start)).values()):
                since = report.store.calendar.label(suffix.width, windows.start)
                detail = (
                    f"not all matching counters are kept from before {since}, but {counter} has"
                    " older counts; give a narrower prefix, or export without a period, which has"
                    " everything"
                )
                raise Rejected(Reason.WINDOW_EXPIRED, detail, since=since, name=counter)
