"""Decides whether a file's timestamps at midnight stand for dates or for instants.

A cluster in UTC exports November's window as 2026-11-01T00:00:00Z. In New York that instant is
still in October, whereas the plain date 2026-11-01 is interpreted in the importing cluster's own
time zone. So reading such a midnight as a date lets daily, weekly and monthly sums move between
time zones.

But in a file with one row for each event, the same timestamp does mean an instant. Sums all start
at midnight, so if any day, week or month has another time, all midnights remain instants.
"""

from ..windows import CALENDAR_UNITS
from .cells import Start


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

    def add(self, name: str, start: Start, line_number: int) -> None:
        if start.midnight_of and name.endswith(CALENDAR_UNITS):
            self._midnight_count += 1
            self.dates[start.time] = start.midnight_of
        elif start.is_within_day and name.endswith(CALENDAR_UNITS):
            self._event_count += 1
            self.first_event_line = self.first_event_line or line_number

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
        return (
            f"line {self.first_event_line}: this row has a time of day, but most rows are at"
            " midnight, so they may be sums or single events; write the starts of sums as plain"
            " dates, and those of events as Unix times"
        )
