"""Tells the nodes' time, even if this host's clock is wrong."""

import math
import time

TOLERANCE_S = 1.0
CHECK_INTERVAL_S = 60.0


class ClusterClock:
    """This host's clock plus an `offset`, which stays 0 unless a node contradicts it.

    Threads may race to correct it, because any node's time is good enough.
    """

    def __init__(self) -> None:
        self.offset = 0.0
        self._checked_at = -math.inf

    def needs_check(self) -> bool:
        """Return whether the last check was a while ago, or this host's clock has jumped since."""
        return abs(time.time() - self._checked_at) > CHECK_INTERVAL_S

    def check(self, node_time: float, asked_at: float) -> None:
        """Compare with a node's time, which it read between our time `asked_at` and now."""
        now = self._checked_at = time.time()
        expected = node_time - self.offset
        if not asked_at - TOLERANCE_S <= expected <= now + TOLERANCE_S:
            self.offset = node_time - now
