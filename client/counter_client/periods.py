"""Finds what a meter has recorded before or after a change of its `period`.

A meter that changes from "1mo" to "1d" on 20 November has that month's usage in two counters:

    calls/acme/@1mo    November, up to the change
    calls/acme/@1d     20 to 30 November

The month is the sum of both. But the usage of one day in November is unknown, because any part of
the monthly count may belong to that day.
"""

from datetime import datetime, timezone
from itertools import pairwise
from typing import NamedTuple

from .client import Counters
from .names import has_windows, is_unique
from .values import ReportOptions, Time

NO_END = datetime.max.replace(tzinfo=timezone.utc)
ADVICE = 'read a period that covers both widths, such as at="2026-11"'


class Span(NamedTuple):
    """The time that a window covers. The current window has NO_END, since nothing comes later."""

    start: datetime
    end: datetime


def read_if_changed(
    counters: Counters, prefix: str, selection: ReportOptions, *, period: str, at: Time
) -> dict[str, int] | None:
    """Return a period's counts from the counters of every width, if the meter's width has changed.

    Args:
        counters: The client.
        prefix: The start of the counters' names, such as "calls/acme/".
        selection: The read's `window`, and any `fresh`. A `match` narrows the prefix down.
        period: The width of the period, such as "1mo".
        at: A time within the period.

    Returns:
        The count of each counter, or None if all counters have the width in `selection`.

    Raises:
        ValueError: Some of those counts may or may not belong to the period.
    """
    report_prefix = "" if "match" in selection else prefix  # The nodes take only one of the two.
    widths = _list_widths(counters, report_prefix, selection)
    if widths <= {selection["window"]}:
        return None

    [(start, _count)] = counters.windows(f"{prefix}@{period}", at=at)
    [wanted] = [span for span in _list_spans(counters, f"{prefix}@{period}") if span.start == start]

    counts: dict[str, int] = {}
    for width in widths:
        options = selection | ReportOptions(window=width)
        spans = _list_spans(counters, f"{prefix}@{width}")
        if spans[0].start > wanted.start:
            raise ValueError(f"{prefix} has counts per {width}, which have expired for this period")

        inside = []
        for span in spans:
            if wanted.start <= span.start and span.end <= wanted.end:
                inside.append(span)
            elif span.start < wanted.end and wanted.start < span.end:
                _require_empty(counters, report_prefix, options | ReportOptions(at=span.start))

        if inside:
            options["start"] = inside[0].start
            if inside[-1].end != NO_END:
                options["end"] = inside[-1].end
            counts.update(counters.counts(report_prefix, **options))
    return counts


def _list_widths(counters: Counters, prefix: str, selection: ReportOptions) -> set[str]:
    """Return the widths, such as "1d", of the selected counters, ignoring `window`."""
    options = selection | ReportOptions(by=1)  # This gives one group for each width.
    wants_unique = is_unique(options.pop("window") or "")
    groups = [name for name, _count in counters.counts(prefix, **options)]
    return {
        name.partition("@")[2]
        for name in groups
        if has_windows(name) and is_unique(name) == wants_unique
    }


def _list_spans(counters: Counters, name: str) -> list[Span]:
    """Return the windows that the nodes keep for a counter, oldest first."""
    starts = [start for start, _count in counters.windows(name)]
    return [Span(start, end) for start, end in pairwise([*starts, NO_END])]


def _require_empty(counters: Counters, prefix: str, options: ReportOptions) -> None:
    """Raise ValueError if a window that is partly outside the period has any counts."""
    for name, count in counters.counts(prefix, **options):
        if count:
            problem = f"the meter's period has changed, and {name} is partly outside this period"
            raise ValueError(f"{problem}; {ADVICE}")
