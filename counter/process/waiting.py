"""Lets a request wait for background work, such as the replication or the saving of its write."""

import threading
import time
from collections.abc import Callable

POLL_S = 0.1  # How often Progress.wait_until() rechecks its condition without being notified.


class Progress:
    """A condition variable for awaiting background work, such as replication. Thread-safe."""

    def __init__(self) -> None:
        self._condition = threading.Condition()

    def notify(self) -> None:
        """Make every waiting thread check its condition now."""
        with self._condition:
            self._condition.notify_all()

    def wait_until(self, is_done: Callable[[], object], timeout_s: float) -> bool:
        """Wait until `is_done()` is true, and return whether that happened before the timeout.

        `is_done` must not block. It is called after each notify(), and also every POLL_S. So code
        that changes the outcome needs to call notify() only if that delay matters.
        """
        deadline = time.monotonic() + timeout_s
        with self._condition:
            while not is_done():
                remaining_s = deadline - time.monotonic()
                if remaining_s <= 0:
                    return False
                self._condition.wait(min(remaining_s, POLL_S))
        return True
