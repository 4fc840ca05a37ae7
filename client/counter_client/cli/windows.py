"""The widths of windows in counter names, such as the 1d of views@1d."""

import re
from datetime import date

from ..transport.results import parse_time

CALENDAR_UNITS = ("d", "w", "mo")  # The windows of these counters start at midnight.
WIDTH = re.compile("(?P<size>[1-9][0-9]{0,7})(?P<unit>mo|[smhdw])")
UNIT_SECONDS = {"d": 86_400, "h": 3600, "m": 60, "s": 1}
EPOCH = date(1970, 1, 1)
FIRST_MONDAY = date(1969, 12, 29)


def respell_window(name: str) -> str:
    """Return a name that has an @ as the nodes list it: "a@1d" for "a@24h"."""
    base_name, _, suffix = name.rstrip().partition("@")
    if (width := WIDTH.fullmatch(suffix)) and width["unit"] not in CALENDAR_UNITS:
        seconds = int(width["size"]) * UNIT_SECONDS[width["unit"]]
        unit = next(unit for unit, length in UNIT_SECONDS.items() if seconds % length == 0)
        suffix = f"{seconds // UNIT_SECONDS[unit]}{unit}"
    return f"{base_name}@{suffix}"


def is_window_start(width: str, time: str) -> bool:
    """Return whether a date or an instant in UTC is the start of a window of a width like "1d".

    Days, weeks and months begin at dates, and shorter windows at instants. Nodes number the windows
    of each width from 1970 on.
    """
    parts = WIDTH.fullmatch(width)
    if not parts:
        return False
    size, unit = int(parts["size"]), parts["unit"]
    try:
        if unit not in CALENDAR_UNITS:
            length_s = size * UNIT_SECONDS[unit]
            return time.endswith("Z") and parse_time(time).timestamp() % length_s == 0
        day = date.fromisoformat(time)
    except ValueError:
        return False

    if unit == "mo":
        return day.day == 1 and ((day.year - EPOCH.year) * 12 + day.month - 1) % size == 0
    if unit == "w":
        return (day - FIRST_MONDAY).days % (7 * size) == 0
    return (day - EPOCH).days % size == 0
