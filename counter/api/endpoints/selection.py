"""Which counters a report is about, and which of their windows it may show.

A report must not be silently wrong. Say that views/a@1d has 400 days, and views/b@1d was kept for
only 30 and has been deleted since. The sum of views/ over 90 days would then lack b. So a period
has to be within the retention of every counter that matches, and of any that used to.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from counter.api.concerns import FRESHNESS
from counter.api.periods import PERIOD, Period
from counter.api.reads import Reader
from counter.api.router import Request
from counter.crdt.cutoffs import window_expired
from counter.errors import Invalid, Rejected
from counter.model.names import PLAIN, WIDTH, Width, parse_width
from counter.store.snapshots import Snapshot

SELECTION = ("prefix", "window", *PERIOD, *FRESHNESS)  # its query parameters


@dataclass(frozen=True)
class Selection:
    """The counters that match a request, as of one moment.

    Attributes:
        snapshots: In name order.
        windows: Those of the period, or None if there is no period or no counter.
        completeness: The fields that tell the client how many nodes this covers.
    """

    snapshots: list[Snapshot]
    windows: range | None
    completeness: dict[str, object]

    def totals(self) -> Iterator[tuple[str, int]]:
        """Yield each counter with its current count, or with its sum if the period has one."""
        for snapshot in self.snapshots:
            total = snapshot.total(self.windows) if self.windows else snapshot.current_count
            if total is not None:
                yield snapshot.counter, total


def select(
    reader: Reader,
    request: Request,
    start: str = "",
    limit: int | None = None,
    needs_clock: bool = True,
) -> Selection:
    """Return the matches from the name `start` on, and at least `limit` if there are so many.

    Raises:
        Rejected: The query is invalid, or a counter may have lost a window of the period.
    """
    request.grant.require(bool(request.grant.read), "read counters")
    query = request.query
    period = Period.parse(query, reader.calendar)
    width = _parse_width(query["window"]) if "window" in query else None
    if period and width is PLAIN:
        raise Invalid("a period matches only counters with windows")
    completeness = reader.barrier.wait(request)
    prefixes = request.grant.readable_under(_parse_prefix(query.get("prefix", "")))
    snapshots, now = reader.store.snapshots, reader.clock.time()

    if width or period:  # the counters outside the page matter too
        first_window = period.first_window if period else None
        everything = snapshots.take_many(prefixes, now, first_window=first_window)
        matches = [snapshot for snapshot in everything if _has_width(snapshot, width)]
    else:
        matches = snapshots.take_many(prefixes, now, start, limit)
    if needs_clock and any(snapshot.width is not PLAIN for snapshot in matches):
        reader.lifecycle.require_clock()

    windows = None
    if period and (matches or width):
        width = width or only_width(matches)
        windows = period.windows(width, _kept_by_all(reader, prefixes, matches, width, now))
    elif period:
        _require_nothing_lost(reader, prefixes, period, now)
    return Selection([each for each in matches if each.counter >= start], windows, completeness)


def _kept_by_all(
    reader: Reader, prefixes: tuple[str, ...], matches: list[Snapshot], width: Width, now: float
) -> range:
    """Return the windows that are complete, even counting the counters that are gone."""
    snapshots = reader.store.snapshots
    firsts = [snapshot.kept.start for snapshot in matches if snapshot.width == width]
    if not firsts:
        firsts = [snapshots.kept(prefix, width, now).start for prefix in prefixes]
    firsts += [snapshots.cutoffs_under(prefix).get(width, 0) for prefix in prefixes]
    return range(max(firsts, default=0), reader.calendar.window_at(width, now) + 1)


def _require_nothing_lost(
    reader: Reader, prefixes: tuple[str, ...], period: Period, now: float
) -> None:
    """With no counter left to tell the width, an empty answer must be true for every width."""
    snapshots = reader.store.snapshots
    widths = {width for prefix in prefixes for width in snapshots.cutoffs_under(prefix)}
    for width in sorted(widths):
        kept = _kept_by_all(reader, prefixes, [], width, now)
        if period.first_window(width, kept) < kept.start:
            error = window_expired(reader.calendar, width, kept.start)
            detail = f"{error.detail}. For counters of another width, add window=WIDTH"
            raise Rejected(error.reason, detail, since=error.fields["since"])


def only_width(snapshots: list[Snapshot]) -> Width:
    """Return the width that some counters have in common, or raise Invalid."""
    widths = sorted({snapshot.width.text for snapshot in snapshots})
    if len(widths) > 1:
        raise Invalid(f"several kinds of counter match; add window={' or window='.join(widths)}")
    return snapshots[0].width


def _has_width(snapshot: Snapshot, width: Width | None) -> bool:
    """Return whether a counter has a width or, if none is given, whether it has windows."""
    return snapshot.width == width if width else snapshot.width is not PLAIN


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
