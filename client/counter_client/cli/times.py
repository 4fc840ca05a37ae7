"""Times for people: words such as "yesterday" in options, and the labels of windows in tables."""

import contextlib
import re
from datetime import date, datetime, timedelta

from ..months import MONTH, next_month
from .windows import WIDTH

RELATIVE_TIMES = ("today", "yesterday", "this-month", "last-month")

DAY = re.compile("[0-9]{4}-[0-9]{2}-[0-9]{2}")
FORMATS_BY_UNIT = {
    "mo": "%Y-%m",
    "w": "%Y-%m-%d",
    "d": "%Y-%m-%d",
    "h": "%Y-%m-%d %H:%M %Z",  # With the offset, since an hour repeats when summer time ends.
    "m": "%Y-%m-%d %H:%M %Z",
    "s": "%Y-%m-%d %H:%M:%S %Z",
}
HEADINGS_BY_WIDTH = {"1mo": "Month", "1w": "Week of", "1d": "Day", "1h": "Hour", "1m": "Minute"}


def find_end(time: str) -> str | None:
    """Return the day after a day, or the month after one such as "2026-11", or else None."""
    with contextlib.suppress(ValueError, OverflowError):  # The date does not exist.
        if DAY.fullmatch(time):
            return (date.fromisoformat(time) + timedelta(days=1)).isoformat()
        if MONTH.fullmatch(time):
            return next_month(time)
    return None


def resolve(word: str, today: date) -> str:
    """Return one of the RELATIVE_TIMES as a date or a month, such as "2026-11"."""
    one_day = timedelta(days=1)
    times = {
        "today": today.isoformat(),
        "yesterday": (today - one_day).isoformat(),
        "this-month": f"{today:%Y-%m}",
        "last-month": f"{today.replace(day=1) - one_day:%Y-%m}",
    }
    return times[word]


def label_window(start: datetime, suffix: str) -> str:
    """Return a window's start as exactly as a suffix such as "1d" or "1mo:unique" requires."""
    width = WIDTH.match(suffix)
    return start.strftime(FORMATS_BY_UNIT[width["unit"] if width else "s"])


def name_windows(suffix: str) -> str:
    """Return the heading for a column of labels, such as "Day" for the suffix "1d"."""
    width, _, _kind = suffix.partition(":")
    return HEADINGS_BY_WIDTH.get(width, "Start")
