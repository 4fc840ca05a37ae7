"""Times for people: the day or month in --at, words like "yesterday", and the labels of windows."""

import contextlib
import re
from collections.abc import Callable
from datetime import date, datetime, timedelta
from typing import Any

from ..errors import Refused
from ..months import MONTH, next_month
from .failures import Stop
from .output import warn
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


def read_period(options: dict[str, Any], read: Callable[[], None]) -> None:
    """Run a read, after translating its period into one that the nodes understand.

    Args:
        options: The subcommand's parameters, which this function changes.
        read: Calls the subcommand with `options`. If a node refuses, it must have printed nothing.
    """
    word = options["at"] if options["at"] in RELATIVE_TIMES else None
    resolve_words(options)
    end = find_end(options["at"] or "")
    others = [options[name] for name in ("last", "ago", "start", "end")]
    if not end or any(other is not None for other in others):
        read()
    elif word:
        read_exactly(options, read, word, end)
    else:
        read_date(options, read, end)


def read_exactly(options: dict[str, Any], read: Callable[[], None], word: str, end: str) -> None:
    """Read the day or month that a word such as "today" names, and no wider window."""
    start = options["at"]
    options.update(at=None, start=start, end=end)
    try:
        read()
    except Refused as error:
        if error.within:
            problem = f"--at {word} is only a part of a {error.within} window"
            advice = f"to read all of it, use --at {start}"
            if error.within == "1mo":
                advice += ", or name a month with this-month or last-month"
            raise Stop(f"{problem}; {advice}") from error
        if error.type == "about:blank":  # The message may speak of these two options.
            warn(f"--at was read as --from {start} --to {end}")
        raise


def read_date(options: dict[str, Any], read: Callable[[], None], end: str) -> None:
    """Read the window that contains the day or month in --at, or else all windows within that."""
    start = options["at"]
    try:
        read()
    except Refused as error:
        # Only the nodes know the widths of the counters, and they refuse an `at` with several
        # windows by a generic 400.
        if error.type != "about:blank":
            raise
        options.update(at=None, start=start, end=end)
        try:
            read()
        except Refused as second_error:
            if second_error.detail != error.detail:
                warn(f"--at was read as --from {start} --to {end}")
            raise


def resolve_words(options: dict[str, Any]) -> None:
    """Turn words such as "yesterday" into dates.

    Writes must not accept such words, because a retry after midnight would be another request.
    """
    names = [name for name in ("at", "start", "end") if options[name] in RELATIVE_TIMES]
    if names:
        today = options["counters"].today()  # Only once, in case midnight passes meanwhile.
        options.update({name: resolve(options[name], today) for name in names})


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
