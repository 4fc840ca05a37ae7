"""The time by which a node deletes old data.

Deleting cannot be undone. If a lone node's clock were set a year ahead for a minute, and the node
believed it, all windows would be gone. So expiry keeps its own time, which passes at the normal
rate, and follows a jump only after a peer has shown the same time, or after an hour:

    system clock    12:00   12:01   next year   next year   12:04
    guarded time    12:00   12:01   12:02       12:03       12:04

Reads and writes use the system clock. The only cost is that memory may be freed an hour late.
"""

import logging
from collections.abc import Iterable

from counter.process.clock import Clock

log = logging.getLogger("counter.clocks")

MAX_SKEW_S = 30.0  # clocks that differ by less than this agree
JUMP_GUARD_S = 3600.0


class GuardedClock:
    """The Unix time, but slow to believe a jump ahead. For one thread at a time."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._time = clock.time()
        self._read_at = clock.monotonic()
        self._jumped_at: float | None = None

    def resume_from(self, saved_at: float) -> None:
        """Continue from when a data file was saved, since a machine may boot with a wrong clock."""
        self._time = min(self._time, saved_at)

    def read(self, peer_times: Iterable[float]) -> float:
        """Return the guarded time, given some times that the peers' clocks have shown."""
        system_time, now = self._clock.time(), self._clock.monotonic()
        self._time += now - self._read_at
        self._read_at = now
        is_plausible = system_time <= max([self._time, *peer_times]) + MAX_SKEW_S
        has_lasted = self._jumped_at is not None and now - self._jumped_at >= JUMP_GUARD_S
        if is_plausible or has_lasted:
            self._time, self._jumped_at = system_time, None
        elif self._jumped_at is None:
            self._jumped_at = now
            log.info("the clock is %d s ahead of what was expected", system_time - self._time)
        return self._time
