"""Keeps busy connections from starving new ones.

Accepting a connection releases the GIL several times, and each time the accept thread queues for
it behind every busy connection. With 256 of them, a health check would wait for seconds. So
while the accept thread is slow and has a backlog, the connections pause between requests.
"""

from time import monotonic, sleep

SLOW_ACCEPT_S = 0.001  # an accept that takes longer has been waiting for the GIL
ACCEPTS_PER_PAUSE = 10  # a pause lasts as long as this many of the slow accepts
MAX_PAUSE_S = 0.1


class AcceptPriority:
    """Tells the connections' threads when to pause. Only the accept thread changes it."""

    def __init__(self) -> None:
        self._pause_ends_at = 0.0  # monotonic time

    def record_backlog(self, accept_s: float) -> None:
        """Record that more connections are waiting after an accept that took `accept_s`."""
        if accept_s > SLOW_ACCEPT_S:
            pause_s = min(ACCEPTS_PER_PAUSE * accept_s, MAX_PAUSE_S)
            self._pause_ends_at = max(self._pause_ends_at, monotonic() + pause_s)

    def give_way(self) -> None:
        """Sleep until the current pause is over, if there is one. Call this between requests."""
        remaining_s = self._pause_ends_at - monotonic()
        if remaining_s > 0:
            sleep(remaining_s)
