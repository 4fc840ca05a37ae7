"""Keeps busy connections from starving new ones.

Accepting a connection releases the GIL several times, and each time the accept thread queues for
it behind every busy connection. With 256 of them, a health check would wait for seconds. So
while the accept thread is slow and has a backlog, the connections pause between requests.
"""

import threading

SLOW_ACCEPT_S = 0.001  # an accept that takes longer has been waiting for the GIL
MAX_PAUSE_S = 0.1  # so that a flood of new connections cannot stop the open ones


class AcceptPriority:
    """Tells the connections' threads when to pause. Only the accept thread changes it."""

    def __init__(self) -> None:
        self._is_keeping_up = threading.Event()
        self._is_keeping_up.set()

    def record_backlog(self, accept_s: float) -> None:
        """Record that more connections are waiting after an accept that took `accept_s`."""
        if accept_s > SLOW_ACCEPT_S:
            self._is_keeping_up.clear()

    def record_no_backlog(self) -> None:
        """Record that no connection is waiting, which ends the pause."""
        self._is_keeping_up.set()

    def give_way(self) -> None:
        """Wait until the pause is over, if there is one. Call this between requests."""
        if not self._is_keeping_up.is_set():  # unlike wait(), this takes no lock
            self._is_keeping_up.wait(MAX_PAUSE_S)
