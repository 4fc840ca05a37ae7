"""Keeps `diff --missing keep` from adding a window's sum on top of the rows that it replaces.

Suppose that BEFORE has a row for each day of a monthly counter, and AFTER only November's corrected
sum, dated at the 1st. That would replace the row of the 1st, and the other days would be *kept* on
top of it. So a changed row must not share its window with a kept row, in any time zone.

The exception is a row whose very time BEFORE has, and which does not start its window, such as
November 5. That row is no sum, and replaces only itself. But 05:00 UTC starts a day in New York.
"""

from collections import defaultdict
from datetime import UTC, date, timedelta
from functools import cache, lru_cache

from ...months import MONTH
from ..csv_format.cells import parse_iso_time
from ..csv_format.reading import Table
from ..windows import CALENDAR_UNITS, UNIT_SECONDS, WIDTH
from .matching import Counts, RowKey

EPOCH = date(1970, 1, 1)  # Nodes number the windows of each width from this Thursday on.
DAY_S = UNIT_SECONDS["d"]

Zones = tuple[int, ...]  # Offsets from UTC, in seconds.
ALL_ZONES = range(-12 * 3600, 14 * 3600 + 1, 900)
ANY_ZONE = (ALL_ZONES[0], 0, ALL_ZONES[-1])  # Every other zone has the date of one of these.


def find_overlap(kept: list[RowKey], old: Counts, new: Counts, after: Table) -> RowKey | None:
    """Return a row of AFTER that may be meant to replace some of the `kept` rows, if any."""
    kept_times = defaultdict(list)
    for name, time in kept:
        kept_times[name].append(time)

    @cache
    def list_kept_windows(name: str, width: str, zones: Zones) -> set[int]:
        return {window for time in kept_times[name] for window in list_windows(width, time, zones)}

    def overlaps(name: str, width: str, time: str, zones: Zones) -> bool:
        return bool(list_windows(width, time, zones) & list_kept_windows(name, width, zones))

    # The row 2026-11 is a month's sum, even if it equals the row of the 1st.
    for name, start in after.amounts:
        time = start.time or ""
        if name in kept_times and MONTH.fullmatch(time) and overlaps(name, "1mo", time, ANY_ZONE):
            return name, time

    for (name, time), count in new.items():
        if name in kept_times and count != old.get((name, time)):
            width = name.partition("@")[2]
            suspects = list_starting_zones(width, time)
            if (name, time) not in old:
                # Just west of such a zone, an instant ends its window instead of starting it.
                ending = [(zones[0] - ALL_ZONES.step,) for zones in suspects if zones != ANY_ZONE]
                suspects = suspects + ending or [ANY_ZONE]
            if any(overlaps(name, width, time, zones) for zones in suspects):
                return name, time
    return None


@lru_cache(maxsize=16_384)
def list_starting_zones(width: str, time: str) -> list[Zones]:
    """Return the zones in which a time is the start of a window of a width such as "1d"."""
    if (seconds := to_seconds(time)) is None:
        return []
    if not (time.endswith("Z") and width.endswith(CALENDAR_UNITS)):
        return [ANY_ZONE] if starts_window(width, seconds) else []
    zones = [-seconds % DAY_S, -seconds % DAY_S - DAY_S]  # those in which it is midnight
    return [(zone,) for zone in zones if zone in ALL_ZONES and starts_window(width, seconds + zone)]


@lru_cache(maxsize=16_384)
def list_windows(width: str, time: str, zones: Zones) -> set[int]:
    """Return the numbers of the windows in which a time lies in some zones."""
    if (seconds := to_seconds(time)) is None:
        return set()
    if time.endswith("Z") != width.endswith(CALENDAR_UNITS):
        zones = (0,)  # A date is in the same day in every zone, and an instant in the same hour.
    return {window_at(width, seconds + zone) for zone in zones}


def to_seconds(time: str) -> int | None:
    """Return the Unix time at which a time begins in UTC, or None if nodes would reject it."""
    day_or_instant = f"{time}-01" if MONTH.fullmatch(time) else time
    try:
        moment = parse_iso_time(day_or_instant).replace(tzinfo=UTC)
    except ValueError:
        return None
    return int(moment.timestamp()) if EPOCH.year <= moment.year < date.max.year else None


def starts_window(width: str, seconds: int) -> bool:
    return window_at(width, seconds) != window_at(width, seconds - 1)


def window_at(width: str, seconds: int) -> int:
    """Return the number of the window at a Unix time in UTC. An invalid width has one window."""
    if not (parts := WIDTH.fullmatch(width)):
        return 0
    if parts["unit"] == "mo":
        day = EPOCH + timedelta(seconds=seconds)
        units = (day.year - EPOCH.year) * 12 + day.month - 1
    elif parts["unit"] == "w":
        units = (seconds // DAY_S + EPOCH.weekday()) // 7
    else:
        units = seconds // UNIT_SECONDS[parts["unit"]]
    return units // int(parts["size"])
