"""Keeps the dates of an export that is imported in another time zone.

A cluster in UTC exports November as 2026-11-01T00:00:00Z. In New York that instant is in October,
so the row must be imported by its date. But in a file with a row for each event, the same text does
mean an instant. Only the whole file shows which is meant: in an export, every day, week and month
starts at midnight.
"""

import re

from .. import Row

CALENDAR_UNITS = ("d", "w", "mo")
START_OF_DAY = re.compile(
    r"""
    (?P<date> [0-9]{4}-[0-9]{2}-[0-9]{2} )
    (?: T00:00:00Z
      | T0[01]:00:00[-+][0-9]{2}:[0-9]{2}  # In zones such as Cairo, summer time skips midnight.
    )?
    """,
    re.VERBOSE,
)


def keep_dates_of_export(rows: list[Row]) -> list[Row]:
    """Replace the starts of days, weeks and months with dates, unless any has a time of day."""
    dated_rows = []
    for row in rows:
        is_unix_time = str(row.at).isdecimal()
        if row.at is None or is_unix_time or not row.name.endswith(CALENDAR_UNITS):
            dated_rows.append(row)
        elif start := START_OF_DAY.fullmatch(str(row.at)):
            dated_rows.append(Row(row.name, start["date"], row.amount))
        else:
            return rows  # This is a file of events.
    return dated_rows
