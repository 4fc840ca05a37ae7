"""Decides which rows of the two files of `counter diff` correspond."""

from collections import defaultdict
from string import digits

from ...months import MONTH
from ..csv_format.cells import Start
from ..csv_format.reading import Table
from ..windows import CALENDAR_UNITS, is_window_start

RowKey = tuple[str, str]  # A counter's name, and a date, an instant in UTC or "".
Counts = dict[RowKey, int]


def to_counts(table: Table, other: Table, skipped_names: set[str]) -> Counts:
    """Return the counts of a table, with its times spelled as those of the `other` table are."""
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
        if name not in skipped_names:
            counts[name, time] += amount
    return counts


def find_ambiguous_row(kept: list[RowKey], added: set[RowKey], after: Table) -> RowKey | None:
    """Return a row of AFTER that may be meant to replace rows that only BEFORE has, if any.

    An export dates November's sum at the 1st. A correction that dates it at the 30th matches no
    row, and so would be added on top. That is suspected if none of a counter's `kept` rows is dated
    like an `added` one: by a date or an instant, and at a window's start or within it.

    Conversely, the sum for 2026-11 matches the row for the 1st, even among rows for each day.
    """
    names = {name for name, _time in added}
    kept_styles = defaultdict(set)
    for name, time in kept:
        if name in names:
            is_instant, starts_window, starts_unit = style_of(name, time)
            kept_styles[name].add((is_instant, starts_window, starts_unit))
            # Among rows that are dated anywhere in a month, one may also fall on its first day.
            kept_styles[name].add((is_instant, starts_window, True))
            # AFTER may have this very instant, which stands for a date there.
            if (name, after.midnights.dates.get(time)) in added:
                return name, after.midnights.dates[time]
    for name, time in sorted(added):
        if name in kept_styles and style_of(name, time) not in kept_styles[name]:
            return name, time

    kept_months = {(name, time[: len("2026-11")]) for name, time in kept if name.endswith("mo")}
    keys = ((name, start.time or "") for name, start in after.amounts)
    return next((key for key in keys if key in kept_months), None)


def style_of(name: str, time: str) -> tuple[bool, bool, bool]:
    """Return whether a time is an instant, starts a window, and starts a unit such as a month."""
    _base_name, _, width = name.partition("@")
    one_unit = f"1{width.lstrip(digits)}"
    return time.endswith("Z"), is_window_start(width, time), is_window_start(one_unit, time)
