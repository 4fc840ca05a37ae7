"""Estimates the cluster's time, which may differ from that of the client's machine.

The client dates idempotency keys and buffered counts. By a wrong local clock, the nodes would
refuse a new key as too old, or count in the wrong window. So the client keeps an offset, which it
corrects whenever a node reports its time.
"""

import time

CLOCK_TOLERANCE_S = 1.0
CLOCK_CHECK_INTERVAL_S = 60.0


class ClusterClock:
    """The local clock, corrected by the times that nodes report.

    The clock needs no lock. If two threads correct it at once, either correction is good enough.

    Attributes:
        offset: How many seconds the cluster is ahead of the local clock. The offset stays 0
            until a node's time differs from the local time by more than `CLOCK_TOLERANCE_S`.
    """

    def __init__(self) -> None:
        self.offset = 0.0
        self._checked_at: float | None = None

    def now(self) -> float:
        """Return the cluster's Unix time."""
        return time.time() + self.offset

    def needs_check(self) -> bool:
        """Return whether it is time to compare the clock with a node's."""
        if self._checked_at is None:
            return True

        # The absolute value also detects a local clock that has been set back.
        return abs(time.time() - self._checked_at) > CLOCK_CHECK_INTERVAL_S

    def check(self, node_time: float, asked_at: float) -> None:
        """Correct the offset if it contradicts a time that a node has just reported.

        Args:
            node_time: The Unix time in the node's response.
            asked_at: When the request was sent, by the local clock.
        """
        received_at = time.time()
        self._checked_at = received_at

        # The node read its clock at some point between the request and the response.
        earliest = asked_at + self.offset - CLOCK_TOLERANCE_S
        latest = received_at + self.offset + CLOCK_TOLERANCE_S
        if not earliest <= node_time <= latest:
            self.offset = node_time - received_at
