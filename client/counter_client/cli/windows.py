"""The widths of windows in counter names, such as the 1d of views@1d."""

import re

CALENDAR_UNITS = ("d", "w", "mo")  # The windows of these counters start at midnight.
WIDTH = re.compile("(?P<size>[1-9][0-9]{0,7})(?P<unit>mo|[smhdw])")
UNIT_SECONDS = {"d": 86_400, "h": 3600, "m": 60, "s": 1}


def respell_window(name: str) -> str:
    """Return a name as the nodes list it: "a@1d" for "a@24h"."""
    if "@" not in name:
        return name
    base_name, _, suffix = name.rstrip().partition("@")
    if (width := WIDTH.fullmatch(suffix)) and width["unit"] not in CALENDAR_UNITS:
        seconds = int(width["size"]) * UNIT_SECONDS[width["unit"]]
        unit = next(unit for unit, length in UNIT_SECONDS.items() if seconds % length == 0)
        suffix = f"{seconds // UNIT_SECONDS[unit]}{unit}"
    return f"{base_name}@{suffix}"
