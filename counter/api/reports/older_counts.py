"""Rejects a report with ?last=all if its period would leave out counts that the node still has.

A report reads the same windows of all its *matches*, the counters that its query selects. But each
counter has its own *retention*, the number of past windows that the node keeps for it. So
?last=all begins with the oldest window that every match keeps:

                    12 Jan   13 Jan   14 Jan   15 Jan (today)
    views/a@1d         5        0        2        3             keeps 400 past days
    limits:bob@1d                        1        1             keeps 1 past day
    ?last=all                         |-------------|

The 5 is an *older count*: it is still kept, but lies before the period. A report of both counters
would give views/a@1d a total of 5 instead of 10, and nothing would show that a part is missing.

It would be simpler to reject every report whose matches differ in their retention. But if all the
windows before the period are 0, the report is complete. So this module reads those windows.
"""

from collections.abc import Iterator
from itertools import batched

from counter.api.reports.report import Report
from counter.api.reports.time_ranges import FixedPeriod, TimeRange, split_by_retention
from counter.errors import Reason, Rejected


def reject_if_left_out(report: Report, time_range: TimeRange, matches: list[str]) -> None:
    """Raise Rejected if a report has ?last=all, and one of `matches` has an older count.

    Any other report passes, because its caller did not ask for all counts.
    Do not hold the store's lock, since this function takes it, and pauses for writes.

    Args:
        time_range: The windows that the report reads.
        matches: The names of the counters to check, which may be only a part of the report's.
    """
    requested = report.criteria.period
    if requested is None or not requested.is_all:
        return
    assert isinstance(time_range, FixedPeriod), "a report with a period reads fixed windows"

    # Copying a counter is slow, so first rule out most of the matches without copying them.
    kept_longer = _select_kept_longer(report, time_range, matches)
    candidates = _select_written_before(report, time_range, kept_longer)
    for counter in report.pace(candidates):
        if _has_older_count(report, time_range, counter):
            raise _describe_omission(report, time_range, counter)


def _select_kept_longer(report: Report, period: FixedPeriod, counters: list[str]) -> list[str]:
    """Return the counters whose retention reaches back further than `period`."""
    past_windows = len(period.windows) - 1  # Like a retention, this omits the current window.
    kept_longer = []
    for retention, names in split_by_retention(report, period.suffix, counters):
        if retention > past_windows:
            kept_longer += names
    return kept_longer


def _select_written_before(
    report: Report, period: FixedPeriod, counters: list[str]
) -> Iterator[str]:
    """Yield the counters that have been written in any window before `period`."""
    for chunk in report.pace(batched(counters, report.chunk_size, strict=False)):
        with report.store.snapshots.view() as view:
            written = list(view.select_written_before(chunk, period.windows.start))
        yield from written  # Only now, because the view holds the store's lock.


def _has_older_count(report: Report, period: FixedPeriod, counter: str) -> bool:
    """Return whether a counter has a window before `period` that is still kept, and is not 0.

    An earlier write does not prove that. Its window may have been reset to 0, or may have expired
    without having been deleted yet.
    """
    snapshot = report.store.snapshots.take(counter, report.now)
    older_windows = range(snapshot.windows.start, period.windows.start)
    return any(snapshot.by_window(older_windows).values())


def _describe_omission(report: Report, period: FixedPeriod, counter: str) -> Rejected:
    """Return the error for a report whose `period` leaves out older counts of `counter`."""
    since = report.store.calendar.label(period.suffix.width, period.windows.start)
    detail = (
        f"not all matching counters are kept from before {since}, but {counter} has older"
        " counts; give a narrower prefix, or export without a period and without groups,"
        " which has everything"
    )
    return Rejected(Reason.WINDOW_EXPIRED, detail, since=since, name=counter)
