"""Keeps long computations from starving the threads that serve increments.

A thread that never blocks holds the GIL for 5 ms at a time, whereas a request gives it up at
every read and write. Without pauses, one report would cut increments to a tenth.
"""

import threading
import time
from collections.abc import Callable, Iterable, Iterator
from typing import TypeVar

T = TypeVar("T")

WORK_S = 0.001
PAUSE_S = 0.002


class Pacer:
    """Slows loops down while other work is going on. Thread-safe.

    Args:
        progress: Returns a number that changes whenever the other work advances.
    """

    def __init__(self, progress: Callable[[], int]) -> None:
        self._progress = progress
        # Held during a pause, so that several loops together leave as much time as one does.
        self._lock = threading.Lock()
        self._last_progress = 0

    def pace(self, items: Iterable[T]) -> Iterator[T]:
        """Yield the items, pausing whenever the loop has run for WORK_S."""
        pause_at = time.perf_counter() + WORK_S
        for item in items:
            yield item
            if time.perf_counter() > pause_at:
                self._pause()
                pause_at = time.perf_counter() + WORK_S

    def _pause(self) -> None:
        with self._lock:
            if (progress := self._progress()) != self._last_progress:
                self._last_progress = progress
                time.sleep(PAUSE_S)
