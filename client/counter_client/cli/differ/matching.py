"""Decides which rows of the two files of `counter diff` correspond."""

from collections import defaultdict

from ...months import MONTH
from ...names import is_unique
from ..csv_format.cells import Start
from ..csv_format.reading import Table
from ..windows import CALENDAR_UNITS

RowKey = tuple[str, str]  # A counter's name, and a date, an instant in UTC or "".
Counts = dict[RowKey, int]


def to_counts(table: Table, other: Table) -> Counts:
    """Return a table's counts, except unique ones, with times spelled as in the `other` table."""
    # An export gives the start of a day both as a date and as an instant, so it also equals a file
    # of those instants. But another file can look like an export although its time zone is not the
    # cluster's. So rows that differ keep their own times, and are each corrected in the right day.
    is_beside_export = other.may_be_export and not other.midnights.first_event_line
    export_dates = other.midnights.dates if is_beside_export else {}

    counts: Counts = defaultdict(int)
    for (name, start), amount in table.amounts.items():
        time = table.midnights.time_of(name, start) or ""
        if time in export_dates and not start.midnight_of and name.endswith(CALENDAR_UNITS):
            if other.amounts.get((name, Start(time, midnight_of=export_dates[time]))) == amount:
                time = export_dates[time]
        elif name.endswith("mo") and MONTH.fullmatch(time):
            time += "-01"
        if not is_unique(name):
            counts[name, time] += amount
    return counts
