"""The days that the nodes retain of a site's counters, for `counter import-log`."""

import bisect
from datetime import UTC, date, datetime

from ...client import Counters
from .formats import SkippedLine
from .views import SiteOptions

KINDS = ("views", "referrers", "campaigns")  # Each is the first segment of its counters' names.


class RetainedDays:
    """Maps times to the days that the nodes retain, in the cluster's time zone.

    The client does not know that time zone, so it asks a node when each daily window starts.

    Attributes:
        oldest: For each of the KINDS, its oldest retained day. They differ if --keep says so.
    """

    def __init__(self, counters: Counters, site: SiteOptions) -> None:
        names = {kind: f"{kind}/{site.prefix}@1d" for kind in KINDS}
        today = counters.current_window(names["views"])
        starts = {kind: [start for start, _ in counters.windows(names[kind])] for kind in KINDS}

        self.today = today.start.date()
        self.oldest = {kind: starts[kind][0].date() for kind in KINDS}
        self._day_starts = starts["views"]
        self._today_ends_at = datetime.fromtimestamp(today.ends_at, UTC)

    def find_day(self, time: datetime) -> date:
        """Return the day that contains a time, or raise SkippedLine if its views are not kept."""
        if time < self._day_starts[0]:
            raise SkippedLine(f"too old; {self.describe_retention()}")
        if time >= self._today_ends_at:
            raise SkippedLine("in the future")

        next_day_index = bisect.bisect_right(self._day_starts, time)
        return self._day_starts[next_day_index - 1].date()

    def find_start(self, day: date) -> datetime:
        """Return the first instant of a day, or that of the oldest retained day if it is later."""
        return self._day_starts[bisect.bisect_left(self._day_starts, day, key=datetime.date)]

    def describe_retention(self) -> str:
        return f"the nodes keep the days since {self.oldest['views']}; see --keep"
