"""The system's clocks, and estimates of another machine's clock."""

import sys
import time
from dataclasses import dataclass


class Clock:
    """The system's clocks, in seconds. Tests and the simulation substitute their own clock."""

    def time(self) -> float:
        """Return the Unix time, which may be wrong and may jump."""
        return time.time()

    def monotonic(self) -> float:
        """Return a time that never goes back. On Linux, it includes time spent suspended."""
        if sys.platform == "linux":
            return time.clock_gettime(time.CLOCK_BOOTTIME)
        return time.monotonic()


@dataclass(frozen=True)
class Reading:
    """A sample of a wall clock, such as a peer's, from which its later time can be estimated.

    That clock showed the Unix time `time` when this node's monotonic clock showed `taken_at`.
    """

    time: float
    taken_at: float

    def extrapolate(self, monotonic_now: float) -> float:
        """Return the Unix time that the sampled clock shows now, assuming it has not jumped."""
        return self.time + (monotonic_now - self.taken_at)
