"""Reports: sums, rankings and rows over a period, computed from a copy of the counters.

If the stored windows cannot answer a question exactly, a report raises Unanswerable with a message
that says what would work, or counts the counters that are incomplete. The exception is a counter
whose windows have all expired: it no longer exists, so no report can tell that it is missing.
"""

import heapq
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from operator import itemgetter

from counter.crdt.series import NamedCounter, Series, current_value, listed_name
from counter.crdt.windows import MAX_KEEP, Width

PLAIN = "none"  # the kind of a counter without windows; that of a series is its width
EVERY_WINDOW = range(2**62)

Pace = Callable[[Iterable[NamedCounter]], Iterable[NamedCounter]]


class Unanswerable(ValueError):
    """The counters cannot answer the question as it was asked."""


@dataclass(frozen=True)
class Moment:
    """A point in Unix time, or a calendar day or month that starts there."""

    start: int
    seconds: int = 0  # the length of the day or month

    def window(self, width: Width) -> int:
        """Return the index of the window that contains the whole moment."""
        index = width.index_at(self.start)
        if self.start + self.seconds > width.start_of(index + 1):
            raise Unanswerable(
                f"at spans several {width.text} windows; send an exact time such as"
                f" {format_time(self.start)}, or read a period with from and to"
            )
        return index


@dataclass(frozen=True)
class Period:
    """The windows to read: the one that contains `at`, the `last` few, or `start` to `end`.

    `start` and `end` are Unix times. `end` is exclusive, and defaults to the end of the
    current window. `Period()` is the current window.
    """

    at: Moment | None = None
    last: int = 1
    start: int | None = None
    end: int | None = None

    def windows(self, width: Width, keep: int, now: float) -> range:
        """Return the indexes of the period's windows, given their width and retention."""
        current = width.index_at(now)
        first, stop = current + 1 - self.last, current + 1
        if self.at is not None:
            first = self.at.window(width)
            stop = first + 1
        if self.start is not None:
            first = _boundary("from", self.start, width)
        if self.end is not None:
            stop = _boundary("to", self.end, width)
        if first >= stop:
            raise Unanswerable("from is in the future; choose an earlier time, or add to")
        if first < current - keep:
            oldest = format_time(width.start_of(max(0, current - keep)))
            raise Unanswerable(
                f"the period starts before the oldest retained window; start at {oldest} or"
                f" later, or use last={keep + 1} or less"
            )
        return range(max(0, first), stop)  # nothing can be written before 1970


def _boundary(parameter: str, timestamp: int, width: Width) -> int:
    """Return the index of the window that starts at exactly this Unix time."""
    index = width.index_at(timestamp)
    if width.start_of(index) != timestamp:
        before, after = (format_time(width.start_of(each)) for each in (index, index + 1))
        raise Unanswerable(
            f"{parameter} cuts through a {width.text} window; use {before} or {after}"
        )
    return index


class Report:
    """Some counters, and the period over which to read them.

    Args:
        counters: The counters to choose from, in name order.
        kind: Selects one width, such as "1d", or PLAIN. None selects all.
        period: Selects only series, which must be of one width. Without a period, the report
            covers the current window of each series, or in rows() all of them.
        now: The Unix time.
        pace: Wraps every loop over the counters, so that the caller can slow it down.
    """

    def __init__(
        self,
        counters: Iterable[NamedCounter],
        kind: str | None,
        period: Period | None,
        now: float,
        pace: Pace = iter,
    ) -> None:
        self._now = now
        self._pace = pace
        self._matches: dict[str, int | Series] = {}
        self._widths: dict[str, Width | None] = {}  # by kind
        keeps = []
        for name, counter in pace(counters):
            width = counter.width if isinstance(counter, Series) else None
            own_kind = width.text if width else PLAIN
            if kind not in (None, own_kind):
                continue
            if isinstance(counter, Series):
                keeps.append(counter.keep)
            elif period:
                continue  # a plain counter has no history
            self._matches[name] = counter
            self._widths[own_kind] = width

        self._windows: range | None = None
        if period and (width := self._only_width()):
            self._windows = period.windows(width, max(keeps), now)

    @property
    def has_windows(self) -> bool:
        """Whether the results depend on the time."""
        return any(self._widths.values())

    def count_incomplete(self) -> int:
        """Return the number of matches that may have lost counts in the period to expiry.

        Without a period, each series is judged from the oldest window that rows() could show.
        """
        incomplete = 0
        for _, counter in self._pace(self._matches.items()):
            if isinstance(counter, Series):
                if self._windows is None:
                    oldest_retained = counter.width.index_at(self._now) - counter.keep
                    first = max(counter.indexes[0], oldest_retained)
                else:
                    first = self._windows.start
                incomplete += not counter.retains_since(first, self._now)
        return incomplete

    def totals(self, start: str = "") -> Iterator[tuple[str, int]]:
        """Yield the name and total of each counter from `start` on that has data in the period."""
        for name, counter in self._pace(self._matches.items()):
            if name < start:
                continue
            if self._windows is None or not isinstance(counter, Series):
                yield listed_name(name, counter), current_value(counter, self._now)
                continue
            _, counts = counter.retained(self._windows, self._now)
            if counts:
                yield listed_name(name, counter), sum(counts)

    def largest(self, limit: int) -> dict[str, int]:
        """Return the `limit` largest totals, in descending order."""
        return dict(heapq.nlargest(limit, self.totals(), key=itemgetter(1)))

    def sum(self) -> dict[str, object]:
        """Return the `total` of all counters, the number of `counters`, and their `windows`."""
        width = self._only_width()
        if width is None:
            totals = [total for _, total in self.totals()]
            return {"total": sum(totals), "counters": len(totals), "windows": []}
        windows = Period().windows(width, 0, self._now) if self._windows is None else self._windows
        counts: defaultdict[int, int] = defaultdict(int)
        counters = 0
        for _, series in self._pace(self._matches.items()):
            assert isinstance(series, Series)
            indexes, values = series.retained(windows, self._now)
            if indexes or self._windows is None:  # as in totals()
                counters += 1
            for index, count in zip(indexes, values, strict=True):
                counts[index] += count
        return {"counters": counters, **describe_windows(counts, width, windows, self._now)}

    def rows(self) -> Iterator[tuple[str, list[tuple[str, int]]]]:
        """Yield each counter's name with its written windows, as (start, count)."""
        windows = EVERY_WINDOW if self._windows is None else self._windows
        for name, counter in self._pace(self._matches.items()):
            if isinstance(counter, Series):
                counts = window_counts(counter, windows, self._now)
                width = counter.width
                rows = [(format_time(width.start_of(i)), count) for i, count in counts.items()]
                yield listed_name(name, counter), rows
            else:
                yield name, [("", counter)]

    def _only_width(self) -> Width | None:
        """Return the width that all matches have. Adding up several could count a view twice."""
        if len(self._widths) > 1:
            choices = " or ".join(f"window={kind}" for kind in sorted(self._widths))
            raise Unanswerable(f"several kinds of counter match; choose one with {choices}")
        return next(iter(self._widths.values()), None)


def count_kinds(counters: Iterable[NamedCounter]) -> dict[str, dict[str, int]]:
    """Return the number of `counters` of each kind, and the longest `keep` among them."""
    keeps = defaultdict(list)
    for _, counter in counters:
        if isinstance(counter, Series):
            keeps[counter.width.text].append(counter.keep)
        else:
            keeps[PLAIN].append(0)
    return {kind: {"counters": len(each), "keep": max(each)} for kind, each in keeps.items()}


def describe_series(series: Series, period: Period | None, now: float) -> dict[str, object]:
    """Return the `count` and `window` at one time and, for a longer period, all its windows."""
    width = series.width
    windows = (period or Period()).windows(width, series.keep, now)
    index = windows.start if period and period.at else width.index_at(now)
    start, end = width.start_of(index), width.start_of(index + 1)
    fields: dict[str, object] = {
        "count": window_counts(series, range(index, index + 1), now).get(index, 0),
        "window": {"start": format_time(start), "seconds": end - start},
    }
    if period and not period.at:
        fields |= describe_windows(window_counts(series, windows, now), width, windows, now)
    if not series.retains_since(windows.start, now):
        fields["incomplete"] = 1
    return fields


def window_counts(series: Series, windows: range, now: float) -> dict[int, int]:
    """Return {index: value} for the written windows of a series in a period, oldest first."""
    indexes, values = series.retained(windows, now)
    counts = dict.fromkeys(indexes, 0)
    for index, count in zip(indexes, values, strict=True):
        counts[index] += count
    return counts


def describe_windows(
    counts: Mapping[int, int], width: Width, windows: range, now: float
) -> dict[str, object]:
    """Return the `total` of {index: value}, and `windows` as (start, value) including zeros."""
    # A period may end in the year 9999. No write can be that far ahead.
    stop = min(windows.stop, width.index_at(now) + MAX_KEEP)
    pairs = [
        (format_time(width.start_of(i)), counts.get(i, 0)) for i in range(windows.start, stop)
    ]
    return {"total": sum(counts.values()), "windows": pairs}


@lru_cache(maxsize=4096)
def format_time(timestamp: int) -> str:
    """Format a Unix time as in RFC 3339."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(timestamp))
