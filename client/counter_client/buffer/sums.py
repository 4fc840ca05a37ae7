"""Running sums, which merge the increments that a buffer can send as one row."""

from dataclasses import dataclass

from ..names import UNIQUE_SUFFIX, has_windows
from ..values import AnyRow, MemberRow, Row

QUARTER_HOUR_S = 15 * 60

# Identifies a running sum: (counter name, time bucket, member of a unique counter or None).
SumKey = tuple[str, int | None, str | None]


@dataclass(slots=True)
class RunningSum:
    """The sum of one counter's increments in one time bucket, until it is moved into a batch.

    Attributes:
        member: The member to add if the counter is a unique counter, and otherwise None.
        first_added_at: When the first increment was added, by the local clock.
    """

    name: str
    member: str | None
    first_added_at: float
    amount: int = 0

    def to_row(self, clock_offset: float) -> AnyRow:
        """Return the sum as a row, for a cluster whose clock is `clock_offset` seconds ahead."""
        at = int(self.first_added_at + clock_offset) if has_windows(self.name) else None
        if self.member is None:
            return Row(self.name, at, self.amount)
        return MemberRow(self.name, at, self.member)


def time_bucket(name: str, now: float) -> int | None:
    """Return the number of the time bucket that contains `now`, or None for a plain counter.

    A running sum is sent with a single timestamp, so its increments must all belong to one window.
    But the start of a day depends on the cluster's time zone, which the client does not know. So a
    bucket is short enough never to span a boundary: a second for widths in seconds, a minute for
    widths in minutes, and otherwise 15 minutes. In every time zone, days start on a quarter hour.
    """
    if not has_windows(name):
        return None

    unit = name.removesuffix(UNIQUE_SUFFIX)[-1]
    if unit == "s":
        return int(now)
    if unit == "m":
        return int(now) // 60
    return int(now) // QUARTER_HOUR_S
