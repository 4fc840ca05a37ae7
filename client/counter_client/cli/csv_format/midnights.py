"""Decides whether a file's timestamps at midnight stand for dates or for instants.

A cluster in UTC exports November's window as 2026-11-01T00:00:00Z. In New York that instant is
still in October, whereas the plain date 2026-11-01 is interpreted in the importing cluster's own
time zone. So reading such a midnight as a date lets daily, weekly and monthly sums move between
time zones.

But in a file with one row for each event, the same timestamp does mean an instant. Sums all start
at midnight, so if any day, week or month has another time, all midnights remain instants.

A Unix time is always an instant. But if all starts are Unix times at midnight UTC, they may be
meant as dates, so this module also collects those for ../importer/unix_midnights.py.
"""

from datetime import datetime

from ..windows import CALENDAR_UNITS
from .cells import UTC_MIDNIGHT, Start


class Midnights:
    """Is shown each row of a file, and then says which time each start stands for.

    Attributes:
        first_event_line: The first line with a day, week or month at another time than midnight,
            or 0 if there is none.
        dates: The date of each midnight, by its instant.
    """

    def __init__(self) -> None:
        self.first_event_line = 0
        self.dates: dict[object, str] = {}
        self._midnight_count = 0
        self._event_count = 0
        self._first_event_time = ""
        self._unix_midnights: set[datetime] = set()
        self._has_other_starts = False

    def add(self, name: str, start: Start, line_number: int) -> None:
        if not (start.time and name.endswith(CALENDAR_UNITS)):
            return

        if start.unix_midnight:
            self._unix_midnights.add(start.unix_midnight)
        elif start.time[0].isdecimal():  # Nodes reject a start like "null", so it proves nothing.
            self._has_other_starts = True

        if start.midnight_of:
            self._midnight_count += 1
            self.dates[start.time] = start.midnight_of
        elif start.is_within_day:
            self._event_count += 1
            if not self.first_event_line:
                self.first_event_line, self._first_event_time = line_number, start.time

    def list_unix_midnights(self) -> list[datetime]:
        """Return the distinct starts in order if all are Unix times at midnight UTC, or else []."""
        if self._has_other_starts:
            return []
        return sorted(self._unix_midnights)

    @property
    def are_ambiguous(self) -> bool:
        """Whether the midnights are read as instants, although most timestamps look like sums."""
        return self._midnight_count > self._event_count > 0

    def time_of(self, name: str, start: Start) -> str | None:
        """Return a row's date or instant, as it is sent to the nodes."""
        if start.midnight_of and not self._event_count and name.endswith(CALENDAR_UNITS):
            return start.midnight_of
        return start.time

    def describe_ambiguity(self) -> str:
        spelling = "Unix times"
        # As Unix times, the starts might then all be at midnight UTC, which `import` can refuse.
        if self._first_event_time.endswith(UTC_MIDNIGHT):
            spelling = "timestamps in a zone where it is not midnight"
        return (
            f"line {self.first_event_line}: this row has a time of day, but most rows are at"
            " midnight, so they may be sums or single events; write the starts of sums as plain"
            f" dates, and those of events as {spelling}"
        )
