"""Makes a report fail if part of its period has expired, instead of returning too low a number.

A *report* (GET /sum or GET /counts) reads all the counters that match a prefix or a pattern, often
over a *period* such as the last 90 days.

Suppose that views/a@1d keeps 400 days, whereas views/b@1d kept only 30 and has expired altogether.
A sum of views/ over 90 days would silently omit views/b. So the period must pass two checks:

    1. It is within the retention (--keep) of every matching counter.
    2. It does not begin before a *cutoff* for the prefix. A cutoff is a low-water mark that expiry
       leaves behind (see crdt/cutoffs.py), so it also covers counters that no longer exist.

selection.py reads the counters in chunks. It calls record() for each match, and check() after each
chunk, because windows may expire meanwhile. In a paginated listing, each response checks its own
counters and the first one of the next response, so some response fails if the listing has a gap.
"""

import math
from collections.abc import Collection

from counter.api import readiness
from counter.api.periods import Period
from counter.api.reports.criteria import Criteria
from counter.crdt.cutoffs import CLOCK_ADVICE, window_expired
from counter.errors import Invalid, Rejected
from counter.model.names import PLAIN, Suffix
from counter.model.retention import windows_to_keep
from counter.node.node import Node


class Coverage:
    """Tracks the counters that match one report, and checks that they still have its period."""

    def __init__(self, node: Node, criteria: Criteria, now: float) -> None:
        # For each suffix, the shortest retention of any match, in windows. 0 if there is no period.
        self._min_retention: dict[Suffix, int] = {}
        self._windows: range | None = None  # the result of resolve_period(), once it has run
        self._node = node
        self._calendar = node.store.calendar
        self._cutoffs = node.store.cutoffs
        self._criteria = criteria
        self._now = now

    @property
    def suffixes(self) -> Collection[Suffix]:
        """The suffixes of the matches so far."""
        return self._min_retention.keys()

    def record(self, counter: str, suffix: Suffix) -> None:
        """Record a matching counter."""
        period = self._criteria.period
        keep = windows_to_keep(self._cutoffs.policy, counter, suffix) if period else 0
        if keep < self._min_retention.get(suffix, math.inf):
            self._min_retention[suffix] = keep

    def resolve_period(self, period: Period) -> range:
        """Return the numbers of the windows in the report's period. Raises Rejected.

        The windows' width comes from ?window, or else from a recorded match. Every call returns the
        same windows, so that ?last=all does not shrink if some of them expire during the report.
        """
        if self._windows is None:
            self._check_clock()
            suffix = self.require_one_suffix()
            self._windows = period.windows(suffix, self._kept_by_all(suffix))
        return self._windows

    def require_one_suffix(self) -> Suffix:
        """Return the suffix in ?window, or else of the matches. Raises Invalid if those differ."""
        if len(self._min_retention) > 1:
            choices = " or window=".join(sorted(suffix.text for suffix in self._min_retention))
            raise Invalid(f"several kinds of counter match; add window={choices}")
        return self._criteria.suffix or next(iter(self._min_retention))

    def check(self) -> None:
        """Raise Rejected if the period is invalid for the matches, or part of it has expired."""
        self._check_clock()
        self.check_period()

    def check_period(self) -> None:
        """Like check(), but trust the clock."""
        period = self._criteria.period
        is_width_known = self.suffixes or self._criteria.suffix
        if period and is_width_known:
            suffix = self.require_one_suffix()
            first_kept = self._kept_by_all(suffix).start
            if self.resolve_period(period).start < first_kept:
                raise window_expired(self._calendar, suffix, first_kept)
        elif period:
            self._require_kept_for_every_suffix(period)

    def _check_clock(self) -> None:
        """Raise Rejected if this node's clock cannot be trusted to find the current windows."""
        if any(suffix.width is not PLAIN for suffix in self._min_retention):
            readiness.require_clock(self._node)

        # The window in which the report began can be before a cutoff: a clock may have been set
        # back, or the window may have expired during the report.
        criteria = self._criteria
        for suffix in [criteria.suffix] if criteria.suffix else self._cutoffs.suffixes():
            first_intact = self._cutoffs.first_intact(criteria.prefix, suffix)
            has_gone_back = self._calendar.window_at(suffix.width, self._now) < first_intact
            if has_gone_back:
                raise window_expired(self._calendar, suffix, first_intact, CLOCK_ADVICE)

    def _require_kept_for_every_suffix(self, period: Period) -> None:
        """Raise Rejected if a report may be empty only because its counters have expired.

        With no match and no ?window, the suffix is unknown, so try each one that has a cutoff.
        """
        for suffix in sorted(self._cutoffs.suffixes()):
            has_lost_windows = self._first_intact(suffix) > 0
            kept = self._kept_by_all(suffix)
            if has_lost_windows and period.first_window(suffix, kept) < kept.start:
                expired = window_expired(self._calendar, suffix, kept.start)
                detail = f"{expired.detail}. For counters of another width, add window=WIDTH"
                raise Rejected(expired.reason, detail, since=expired.fields["since"])

    def _kept_by_all(self, suffix: Suffix) -> range:
        """Return the windows that pass both checks in the module's docstring."""
        keep = self._min_retention.get(suffix)
        if keep is None:  # Nothing has matched, so use the retention of the prefixes themselves.
            prefixes = self._criteria.readable_prefixes
            keep = min(windows_to_keep(self._cutoffs.policy, each, suffix) for each in prefixes)

        current = self._calendar.window_at(suffix.width, self._now)
        return range(max(current - keep, self._first_intact(suffix)), current + 1)

    def _first_intact(self, suffix: Suffix) -> int:
        """Return the highest cutoff for the counters that this report may read, or 0."""
        prefixes = self._criteria.readable_prefixes
        return max(self._cutoffs.first_intact(prefix, suffix) for prefix in prefixes)
