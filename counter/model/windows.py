"""When windows start and end, and how many to keep. Times are Unix time in seconds.

The windows of each width are numbered from 1970 on. Seconds, minutes and hours have a fixed length.
Days, weeks and months follow the local date, so with --time-zone Europe/Berlin:

    window 20541 of 1d   is 2026-03-29, from 23:00 UTC on the day before, and lasts 23 hours
    window 674 of 1mo    is March 2026

Only window numbers are stored, and so the time zone matters nowhere but here.

A policy is a node's list of --keep rules, such as `--keep @1d=30 --keep billing/@1d=800`. The
longest matching prefix decides. Nodes may have different policies, for example during a rolling
restart, and a window is deleted only if all of them allow it.
"""

import re
from datetime import date, datetime, timedelta, timezone, tzinfo
from functools import lru_cache
from typing import NamedTuple
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from counter.errors import Invalid
from counter.model.names import DAY_S, PLAIN, UNIQUE, UNIT_SECONDS, Width, parse_width

EPOCH = date(1970, 1, 1)
FIRST_MONDAY = date(1969, 12, 29)
MAX_TIME = 10**11  # about the year 5000
MAX_AHEAD_S = 60  # how far a client's clock may be ahead of ours
MAX_SKEW_S = 30.0  # nodes' clocks that differ by less than this agree

MAX_KEEP = 4000
MAX_KEEP_RULES = 100  # of one node; every heartbeat has the rules of all
# By unit. 400 days are enough to compare a month with the same month a year earlier.
DEFAULT_KEEP = {"s": 10, "m": 60, "h": 168, "d": 400, "w": 106, "mo": 36}
# The Python client's rate limiter makes a counter per caller, and needs only the previous window.
LIMITER_PREFIX, LIMITER_KEEP = "limits:", 1

RULE = re.compile("([^@]{0,256})@([^=]{1,16})=([0-9]{1,4})")

Policy = tuple[str, ...]  # one node's rules; of two for the same counters, the later one applies


class Span(NamedTuple):
    """A time that a client gave: the first and last second of a day, a month or an instant."""

    first: float
    last: float


def last_window(width: Width) -> int:
    """Return the highest window number that a counter of this width can have."""
    if width is PLAIN:
        return 0
    unit_s = 31 * DAY_S if width.unit == "mo" else UNIT_SECONDS[width.unit]
    return MAX_TIME // (width.size * unit_s)


class Calendar:
    """Converts between times and window numbers in one time zone. Immutable.

    Raises:
        ValueError: The zone is not in the tz database. "UTC" works without one.
    """

    def __init__(self, zone: str) -> None:
        try:
            self.zone: tzinfo = timezone.utc if zone == "UTC" else ZoneInfo(zone)
        except (ZoneInfoNotFoundError, OSError, ValueError):
            raise ValueError(
                "expected a time zone such as Europe/Berlin; if it is one, run: pip install tzdata"
            ) from None
        self._cached_window_at = lru_cache(maxsize=64)(self._window_at)  # each increment needs it
        self.label = lru_cache(maxsize=2 * MAX_KEEP)(self._label)  # each row of an export needs it

    def window_at(self, width: Width, time: float) -> int:
        """Return the window that contains a time."""
        return 0 if width is PLAIN else self._cached_window_at(width, time // 1)

    def _window_at(self, width: Width, time: float) -> int:
        if width.unit in ("s", "m", "h"):
            return int(time // (width.size * UNIT_SECONDS[width.unit]))
        day = max(EPOCH, datetime.fromtimestamp(time, self.zone).date())  # no window is negative
        if width.unit == "d":
            return (day - EPOCH).days // width.size
        if width.unit == "w":
            return (day - FIRST_MONDAY).days // 7 // width.size
        return ((day.year - EPOCH.year) * 12 + day.month - 1) // width.size

    def window_of_span(self, width: Width, span: Span) -> int:
        """Return the window that contains all of a span, or raise Invalid if none does."""
        window = self.window_at(width, span.first)
        if window != self.window_at(width, span.last):
            advice = "give an exact time, or read a period with from and to"
            raise Invalid(f"at spans several windows of {width.text}; {advice}")
        return window

    def start_of(self, width: Width, window: int) -> int:
        """Return the time at which a window starts and its predecessor ends."""
        units = window * width.size
        if width.unit in ("s", "m", "h"):
            return units * UNIT_SECONDS[width.unit]
        if width.unit == "d":
            day = EPOCH + timedelta(days=units)
        elif width.unit == "w":
            day = FIRST_MONDAY + timedelta(weeks=units)
        else:
            day = date(EPOCH.year + units // 12, units % 12 + 1, 1)
        return int(datetime(day.year, day.month, day.day, tzinfo=self.zone).timestamp())

    def _label(self, width: Width, window: int) -> str:
        """Return the start of a window, formatted as by format_time()."""
        return self.format_time(self.start_of(width, window))

    def format_time(self, time: int) -> str:
        """Return a time in RFC 3339 with the local offset, such as 2026-03-29T00:00:00+01:00."""
        return datetime.fromtimestamp(time, self.zone).isoformat().replace("+00:00", "Z")


class Rule(NamedTuple):
    """Keep this many windows before the current one, of the counters with a prefix and a width."""

    prefix: str
    width: Width
    keep: int

    @classmethod
    def parse(cls, text: str) -> "Rule":
        """Parse [PREFIX]@WIDTH=N. Raises ValueError."""
        match = RULE.fullmatch(text)
        if match is None or not 1 <= int(match[3]) <= MAX_KEEP:
            raise ValueError(f"expected [PREFIX]@WIDTH=N, as in @1d=30; N is 1 to {MAX_KEEP}")
        return cls(prefix=match[1], width=parse_width(match[2]), keep=int(match[3]))


def windows_to_keep(policy: Policy, counter: str, width: Width) -> int:
    """Return how many past windows to keep for a counter, or for a prefix of counters."""
    for prefix, keep in _keep_by_prefix(policy, width).items():
        if counter.startswith(prefix):
            return keep
    return DEFAULT_KEEP[width.unit]


@lru_cache(maxsize=256)
def _keep_by_prefix(policy: Policy, width: Width) -> dict[str, int]:
    """Return what a policy says about one width, with the longest prefix first."""
    rules = [Rule.parse(text) for text in policy]
    keeps = {LIMITER_PREFIX: LIMITER_KEEP}
    for text in width.text.removesuffix(UNIQUE), width.text:  # a rule for 1d covers 1d:unique too
        keeps |= {rule.prefix: rule.keep for rule in rules if rule.width.text == text}
    return {prefix: keeps[prefix] for prefix in sorted(keeps, key=len, reverse=True)}


class Scope(NamedTuple):
    """The counters of one width that start with `prefix`, but with none of `exceptions`."""

    width: str
    prefix: str
    exceptions: tuple[str, ...]

    def includes(self, counter: str) -> bool:
        """Return whether a counter of this width, or a prefix of such, is in the scope."""
        return counter.startswith(self.prefix) and not counter.startswith(self.exceptions)


def longest_keeps(policies: frozenset[Policy], width: Width) -> dict[Scope, int]:
    """Divide the counters of a width into scopes, each with the most that any policy keeps.

    If one node has `@1d=30` and another `billing/@1d=800`, then billing/ keeps 800 days. The other
    counters keep 400, which is the second node's default.
    """
    prefixes = {""}
    for policy in policies:
        prefixes.update(_keep_by_prefix(policy, width))
    keeps = {}
    for prefix in sorted(prefixes):
        longer = sorted(other for other in prefixes - {prefix} if other.startswith(prefix))
        scope = Scope(width=width.text, prefix=prefix, exceptions=tuple(longer))
        keeps[scope] = max(windows_to_keep(policy, prefix, width) for policy in policies)
    return keeps
