"""Ends a node that hangs because a new thread had no memory to start.

If a new thread runs out of memory before it has executed its first line, Thread.start() waits for
that thread forever. The caller is usually the accept thread, so the node would keep its port open
and never serve another connection. If the node exits instead, its supervisor can restart it.
"""

import threading

from counter.process.threads import crash

CHECK_INTERVAL_S = 1.0
# Counting checks instead of seconds means that a suspended process is not taken for a hung one.
MAX_CHECKS = 10


class Watchdog:
    """Looks for threads that never begin to run. Only one thread at a time may use it."""

    def __init__(self) -> None:
        self._checks_by_thread: dict[threading.Thread, int] = {}

    def check(self) -> None:
        """Exit if the same thread has been about to start for MAX_CHECKS calls in a row."""
        starting = [thread for thread in threading.enumerate() if thread.ident is None]
        previous = self._checks_by_thread
        self._checks_by_thread = {thread: previous.get(thread, 0) + 1 for thread in starting}

        if MAX_CHECKS in self._checks_by_thread.values():
            crash("a thread cannot start; give the node more memory, or lower --max-connections")
