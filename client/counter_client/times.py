"""Converts between Python's times and those of the HTTP API."""

import calendar
import math
import re
from datetime import date, datetime, timezone
from functools import lru_cache

DAY_S = 86_400
MAX_CLOCK_LEAD_S = 60  # how far an exact time may be ahead of a node's clock

# An aware datetime, a date, Unix time, or a string such as "2026-11", "2026-11-03" or
# "2026-11-03T10:00:00Z".
Time = datetime | date | float | str

UNIX_TIME = re.compile(r"[0-9]{1,11}(\.[0-9]+)?")
MONTH = re.compile(r"[0-9]{4}-[0-9]{2}")
DATE = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")


def format_time(time: Time | None) -> str | None:
    """Return a time as a query parameter. Raises ValueError if a datetime has no time zone."""
    if isinstance(time, datetime):
        if time.utcoffset() is None:
            raise ValueError("a datetime needs a time zone, such as datetime.now(timezone.utc)")
        time = time.timestamp()
    if isinstance(time, date):
        return time.isoformat()
    if time is None or isinstance(time, str):
        return time
    return str(math.floor(time))  # windows start on whole seconds


def parse_span(text: str) -> range:
    """Return the seconds of Unix time in a month or a date in UTC, or the one of an exact time.

    Raises:
        ValueError: `text` is none of these.
    """
    if UNIX_TIME.fullmatch(text):
        start, seconds = int(float(text)), 1
    elif MONTH.fullmatch(text):
        first_day = date.fromisoformat(f"{text}-01")
        _, days = calendar.monthrange(first_day.year, first_day.month)
        start, seconds = calendar.timegm(first_day.timetuple()), days * DAY_S
    elif DATE.fullmatch(text):
        start, seconds = calendar.timegm(date.fromisoformat(text).timetuple()), DAY_S
    else:
        start, seconds = int(parse_timestamp(text).timestamp()), 1
    return range(start, start + seconds)


def is_future(span: range, now: float) -> bool:
    """Return whether it is too early to write at a time. A date may be a day ahead of UTC."""
    return span.start > now + (DAY_S if len(span) > 1 else MAX_CLOCK_LEAD_S)


@lru_cache(maxsize=4096)  # a report repeats the same few windows for every counter
def parse_timestamp(text: str) -> datetime:
    """Parse an RFC 3339 timestamp. Raises ValueError if it is malformed or has no offset."""
    try:
        time = datetime.fromisoformat(text.replace("Z", "+00:00"))
    except ValueError:
        time = None
    if time is None or time.utcoffset() is None:
        raise ValueError("a time must be like 2026-11, 2026-11-03 or 2026-11-03T10:00:00Z")
    return time


@lru_cache(maxsize=4096)
def format_timestamp(time: datetime) -> str:
    """Format an aware datetime as the server does: "2026-11-03T10:00:00Z"."""
    return f"{time.astimezone(timezone.utc):%Y-%m-%dT%H:%M:%SZ}"
