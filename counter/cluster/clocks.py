"""The time of the cluster, on which all nodes agree although some clocks are wrong.

Windows and idempotency keys go by this time.  It is the median of all clocks that this node
has met: its own clock and those of other nodes, even if they have left or are lost.  So it is
right as long as fewer than half of the clocks are wrong.

A clock is remembered as its difference to a steady clock, which nobody can set.  So if the
wall clock of this node is set while it runs, only one of the values changes.
"""

import logging
import statistics
import threading
import time
from collections.abc import Mapping
from typing import NamedTuple

from counter.runtime.config import Clock

log = logging.getLogger("counter.clocks")

MAX_DIFFERENCE_S = 60.0  # if the two clocks in the middle differ by more, the time is unknown
READING_ERROR_S = 0.1  # two clocks that seem to differ by less may show the same time
MIN_WALL = 1.7e9  # in 2023; a clock that shows an earlier time was never set
REMEMBER_S = 86_400.0  # the clock of a node that is gone
MAX_TOLD = 200  # clocks in one message
MAX_ROUND_TRIP_S = 10.0  # the error of a reading is at most half of its round trip


class Reading(NamedTuple):
    """The difference of a wall clock to the steady clock of this node."""

    difference_s: float
    read_at: float  # by the steady clock


class ClusterTime:
    """The clocks of all nodes, by their addresses, and their median.  Thread-safe.

    `steady` is a clock that nobody can set, `wall` is the wall clock of this node.
    """

    def __init__(self, steady: Clock, wall: Clock) -> None:
        self.steady = steady
        self.wall = wall
        self.is_known = True  # otherwise, the clocks differ too much
        self._lock = threading.Lock()  # guards the dictionary
        self._readings: dict[str, Reading] = {}  # by address
        self._difference_s = wall() - steady()  # of the median

    def now(self) -> float:
        """Return the time of the cluster, in seconds since 1970."""
        return self.steady() + self._difference_s

    def record(self, address: str, wall_s: float, sent_at: float) -> float:
        """Record the time in an answer.  `sent_at` is when the request was sent.

        Returns how far the clock of that node is ahead of the wall clock of this one.
        """
        read_at = self.steady()
        # The other node has read its clock about half way between request and answer.
        difference_s = wall_s - (sent_at + read_at) / 2
        if read_at - sent_at < MAX_ROUND_TRIP_S:  # this process was not suspended meanwhile
            with self._lock:
                self._readings.pop(address, None)  # the latest reading belongs at the end
                self._readings[address] = Reading(difference_s, read_at)
            self.update()
        return difference_s - (self.wall() - read_at)

    def tell(self) -> dict[str, tuple[float, float]]:
        """Return {address: (what its clock shows now, the age of the reading)}."""
        now = self.steady()
        with self._lock:
            latest = list(self._readings.items())[-MAX_TOLD:]
        return {
            address: (now + reading.difference_s, now - reading.read_at)
            for address, reading in latest
        }

    def learn(self, clocks: Mapping[str, tuple[float, float]]) -> None:
        """Add the clocks that another node has met, unless this node knows them itself."""
        now = self.steady()
        with self._lock:
            for address, (wall_s, age_s) in clocks.items():
                self._readings.setdefault(address, Reading(wall_s - now, now - age_s))
        self.update()

    def update(self) -> None:
        """Compute the median again.  Call this about every second."""
        now = self.steady()
        own = self.wall() - now
        with self._lock:
            for address, reading in list(self._readings.items()):
                if reading.read_at < now - REMEMBER_S:
                    del self._readings[address]
            differences = [reading.difference_s for reading in self._readings.values()]
        possible = [other for other in [own, *differences] if now + other > MIN_WALL] or [own]
        low = statistics.median_low(possible)
        high = statistics.median_high(possible)
        is_known = now + low > MIN_WALL and high - low <= MAX_DIFFERENCE_S
        if is_known != self.is_known:
            log.warning("the clocks of the nodes agree: %s", is_known)
        self.is_known = is_known
        if abs(own - low) < READING_ERROR_S:
            low = own  # or nodes with equal clocks could count in different windows
        if is_known:
            self._difference_s = low


def steady_clock() -> float:
    """Return the seconds since the machine was started, with the time in which it slept."""
    # On Linux, CLOCK_MONOTONIC stands still while the machine is suspended.
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))
