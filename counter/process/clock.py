"""The system's clocks, behind an object that a simulation can replace."""

import sys
import time


class Clock:
    """Tells the time, in seconds."""

    def time(self) -> float:
        """Return the Unix time, which may be wrong and may jump."""
        return time.time()

    def monotonic(self) -> float:
        """Return a time that nobody can set. On Linux, it also passes while the machine sleeps."""
        if sys.platform == "linux":
            return time.clock_gettime(time.CLOCK_BOOTTIME)
        return time.monotonic()
