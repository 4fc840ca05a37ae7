"""Which counters a report is about, and which of their windows it may show.

A report must not be silently wrong. Say that views/a@1d has 400 days, and views/b@1d was kept for
only 30 and has been deleted since. The sum of views/ over 90 days would then lack b. So a period
has to be within the retention of every counter that matches, and of any that used to.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache

from counter.api.concerns import FRESHNESS
from counter.api.endpoints import groups
from counter.api.periods import PERIOD, Period
from counter.api.reads import Reader
from counter.api.router import Request
from counter.crdt.cutoffs import Cutoffs, window_expired
from counter.errors import Invalid, Rejected
from counter.model.calendars import Calendar
from counter.model.names import PLAIN, WIDTH, Width, parse_width, width_of
from counter.store.snapshots import Snapshot, Wanted, combine

SELECTION = ("prefix", "match", "window", *PERIOD, *FRESHNESS)  # its query parameters


@dataclass(frozen=True)
class Selection:
    """The counters that match a request, or their groups, as of one moment.

    Attributes:
        snapshots: In name order.
        windows: Those of the period, or None if there is no period or no counter.
        completeness: The fields that tell the client how many nodes this covers.
    """

    snapshots: list[Snapshot]
    windows: range | None
    completeness: dict[str, object]

    def totals(self) -> Iterator[tuple[str, int]]:
        """Yield each counter with its current count, or with its total if the period has one."""
        for snapshot in self.snapshots:
            total = snapshot.total(self.windows or snapshot.current)
            if total is not None or not self.windows:
                yield snapshot.counter, total or 0


def select(
    reader: Reader, request: Request, start: str = "", limit: int | None = None
) -> Selection:
    """Return the matches from the name `start` on, and at least `limit` if there are so many.

    Raises:
        Rejected: The query is invalid, or a counter may have lost a window of the period.
    """
    request.grant.require(bool(request.grant.read), "read counters")
    query, calendar = request.query, reader.calendar
    period = Period.parse(query, calendar)
    width = _parse_width(query["window"]) if "window" in query else None
    if period and width is PLAIN:
        raise Invalid("a period matches only counters with windows")
    if "prefix" in query and "match" in query:
        raise Invalid("give either prefix or match")
    prefix = _parse_prefix(query.get("prefix") or query.get("match", "").partition("*")[0])
    prefixes = request.grant.readable_under(prefix)
    completeness = reader.barrier.wait(request)

    snapshots, now = reader.store.snapshots, reader.clock.time()
    wanted = _filter(query.get("match"), width, period, calendar, now)
    if period or "by" in query:  # the counters outside the page matter too
        matches = snapshots.take_many(prefixes, now, wanted=wanted)
    else:
        matches = snapshots.take_many(prefixes, now, start, limit, wanted)
    if any(snapshot.width is not PLAIN for snapshot in matches):
        reader.lifecycle.require_clock()

    windows, cutoffs = None, snapshots.cutoffs()
    if period and (matches or width):
        width = width or only_width(matches)
        windows = period.windows(width, _kept_by_all(cutoffs, prefixes, matches, width, now))
    elif period:
        _require_nothing_lost(cutoffs, prefixes, period, now)
    if "by" in query:
        by_name = groups.group(matches, query.get("match", f"{prefix}*"), query["by"])
        matches = [
            combine(name, own, _kept_by_all(cutoffs, prefixes, own, own[0].width, now))
            for name, own in sorted(by_name.items())
        ]
    return Selection([each for each in matches if each.counter >= start], windows, completeness)


def _filter(
    match: str | None, width: Width | None, period: Period | None, calendar: Calendar, now: float
) -> Wanted:
    """Return the function that says which counters to copy, and from which window on."""
    pattern = None if match is None else groups.compile_pattern(match)

    @cache
    def first_window(own: Width) -> int | None:
        if own != (width or own) or (period and own is PLAIN):
            return None
        return period.first_window(own, range(calendar.window_at(own, now) + 1)) if period else 0

    def wanted(counter: str) -> int | None:
        is_match = pattern is None or pattern.fullmatch(counter)
        return first_window(width_of(counter)) if is_match else None

    return wanted


def _kept_by_all(
    cutoffs: Cutoffs, prefixes: tuple[str, ...], matches: list[Snapshot], width: Width, now: float
) -> range:
    """Return the windows that are complete, even counting the counters that are gone."""
    ranges = [snapshot.kept for snapshot in matches]
    ranges = ranges or [cutoffs.kept(prefix, width, now) for prefix in prefixes or [""]]
    firsts = [cutoffs.under(prefix).get(width, 0) for prefix in prefixes]
    return range(max(firsts + [kept.start for kept in ranges]), ranges[0].stop)


def _require_nothing_lost(
    cutoffs: Cutoffs, prefixes: tuple[str, ...], period: Period, now: float
) -> None:
    """With no counter left to tell the width, an empty answer must be true for every width."""
    for width in sorted({width for prefix in prefixes for width in cutoffs.under(prefix)}):
        kept = _kept_by_all(cutoffs, prefixes, [], width, now)
        if period.first_window(width, kept) < kept.start:
            error = window_expired(period.calendar, width, kept.start)
            detail = f"{error.detail}. For counters of another width, add window=WIDTH"
            raise Rejected(error.reason, detail, since=error.fields["since"])


def only_width(snapshots: list[Snapshot]) -> Width:
    """Return the width that some counters have in common, or raise Invalid."""
    widths = sorted({snapshot.width.text for snapshot in snapshots})
    if len(widths) > 1:
        raise Invalid(f"several kinds of counter match; add window={' or window='.join(widths)}")
    return snapshots[0].width


def _parse_prefix(text: str) -> str:
    """Spell a prefix as counters are listed: views@24h becomes views@1d."""
    base, _, suffix = text.partition("@")
    return f"{base}@{parse_width(suffix).text}" if WIDTH.match(suffix) else text


def _parse_width(text: str) -> Width:
    if text == PLAIN.text:
        return PLAIN
    if not WIDTH.fullmatch(text):
        raise Invalid("window must be a width, such as 1d, or none")
    return parse_width(text)
