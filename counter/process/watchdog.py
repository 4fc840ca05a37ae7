"""Exits the process if Thread.start() hangs for lack of memory.

If a new thread runs out of memory before it has executed its first line, Thread.start() waits for
that thread forever. The caller is usually the accept thread, so the node would keep its port open
and never serve another connection. If the node exits instead, its supervisor can restart it.
"""

import threading

from counter.process.crashes import crash

WATCHDOG_INTERVAL_S = 1.0
# The watchdog counts checks instead of seconds, so that a suspended process does not appear hung.
WATCHDOG_CHECKS = 10


class Watchdog:
    """Tracks the threads that are starting. Call check() periodically. Not thread-safe."""

    def __init__(self) -> None:
        self._checks_by_thread: dict[threading.Thread, int] = {}

    def check(self) -> None:
        """Exit if the same thread has been stuck starting for WATCHDOG_CHECKS calls in a row."""
        # A thread is listed as soon as start() is called, but has no `ident` until it runs.
        starting = [thread for thread in threading.enumerate() if thread.ident is None]
        previous = self._checks_by_thread
        self._checks_by_thread = {thread: previous.get(thread, 0) + 1 for thread in starting}

        if WATCHDOG_CHECKS in self._checks_by_thread.values():
            crash("a thread cannot start; give the node more memory, or lower --max-connections")
