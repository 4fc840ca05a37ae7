"""The checks that keep a report from being silently incomplete.

Suppose that views/a@1d keeps 400 days, whereas views/b@1d kept only 30 days and has expired
altogether. The sum of views/ over 90 days would then lack views/b. A period therefore has to be
within the retention of every counter that matches, and of every counter that used to match. That
is checked after each page is copied, because windows may expire while a report is being read.

Each response of a listing checks its own counters and the first one of the next response. Together
they check every match, so one of them fails if the listing would be incomplete.
"""

import math
from collections.abc import Collection
from functools import cached_property

from counter.api import readiness
from counter.api.periods import Period
from counter.api.reports.criteria import Criteria
from counter.crdt.cutoffs import window_expired
from counter.errors import Invalid, Rejected
from counter.model.names import PLAIN, Suffix
from counter.model.retention import windows_to_keep
from counter.node.node import Node


class Coverage:
    """Records a report's matches, and checks that all of them keep its period."""

    def __init__(self, node: Node, criteria: Criteria, now: float) -> None:
        # For each suffix, the fewest past windows that a match keeps, or 0 without a period.
        self._shortest_keeps: dict[Suffix, int] = {}
        self._node = node
        self._calendar = node.store.calendar
        self._cutoffs = node.store.cutoffs
        self._criteria = criteria
        self._now = now

    @property
    def suffixes(self) -> Collection[Suffix]:
        """The suffixes of the matches so far."""
        return self._shortest_keeps.keys()

    def record(self, counter: str, suffix: Suffix) -> None:
        """Record a matching counter."""
        period = self._criteria.period
        keep = windows_to_keep(self._cutoffs.policy, counter, suffix) if period else 0
        if keep < self._shortest_keeps.get(suffix, math.inf):
            self._shortest_keeps[suffix] = keep

    @cached_property
    def windows(self) -> range:
        """The period's windows. Raises Rejected.

        The first use fixes them from the matches so far, and check() tests later matches against
        them. Unless ?window gives the width, at least one match must have been recorded.
        """
        assert self._criteria.period
        self._check_clock()
        suffix = self.require_one_suffix()
        return self._criteria.period.windows(suffix, self._kept_by_all(suffix))

    def require_one_suffix(self) -> Suffix:
        """Return the suffix in ?window, or else of the matches. Raises Invalid if those differ."""
        if len(self._shortest_keeps) > 1:
            choices = " or window=".join(sorted(suffix.text for suffix in self._shortest_keeps))
            raise Invalid(f"several kinds of counter match; add window={choices}")
        return self._criteria.suffix or next(iter(self._shortest_keeps))

    def check(self) -> None:
        """Raise Rejected if the period does not suit the matches, or a window may be missing."""
        self._check_clock()
        self.check_period()

    def check_period(self) -> None:
        """Like check(), but trust the clock."""
        period = self._criteria.period
        is_width_known = self.suffixes or self._criteria.suffix
        if period and is_width_known:
            suffix = self.require_one_suffix()
            first_kept = self._kept_by_all(suffix).start
            if self.windows.start < first_kept:
                raise window_expired(self._calendar, suffix, first_kept)
        elif period:
            self._require_kept_for_every_suffix(period)

    def _check_clock(self) -> None:
        """Raise Rejected if this node's clock cannot be trusted to find the current windows."""
        if any(suffix.width is not PLAIN for suffix in self._shortest_keeps):
            readiness.require_clock(self._node)

        criteria = self._criteria
        for suffix in [criteria.suffix] if criteria.suffix else self._cutoffs.suffixes():
            first_intact = self._cutoffs.first_intact(criteria.prefix, suffix)
            has_gone_back = self._calendar.window_at(suffix.width, self._now) < first_intact
            if has_gone_back:
                raise window_expired(self._calendar, suffix, first_intact)

    def _require_kept_for_every_suffix(self, period: Period) -> None:
        """Raise Rejected if a report may be empty only because its counters have expired."""
        for suffix in sorted(self._cutoffs.suffixes()):
            has_lost_windows = self._first_intact(suffix) > 0
            kept = self._kept_by_all(suffix)
            if has_lost_windows and period.first_window(suffix, kept) < kept.start:
                expired = window_expired(self._calendar, suffix, kept.start)
                detail = f"{expired.detail}. For counters of another width, add window=WIDTH"
                raise Rejected(expired.reason, detail, since=expired.fields["since"])

    def _kept_by_all(self, suffix: Suffix) -> range:
        """Return the windows that no counter under the prefixes has lost, even an expired one."""
        keep = self._shortest_keeps.get(suffix)
        if keep is None:
            prefixes = self._criteria.readable_prefixes
            keep = min(windows_to_keep(self._cutoffs.policy, each, suffix) for each in prefixes)

        current = self._calendar.window_at(suffix.width, self._now)
        return range(max(current - keep, self._first_intact(suffix)), current + 1)

    def _first_intact(self, suffix: Suffix) -> int:
        prefixes = self._criteria.readable_prefixes
        return max(self._cutoffs.first_intact(prefix, suffix) for prefix in prefixes)
