"""Which limits have made this node reject writes, for the log and for GET /peers."""

import logging
import threading
from collections.abc import Callable
from dataclasses import dataclass

from counter.crdt.errors import NotCounted, Reason
from counter.system.logs import ThrottledLog

log = logging.getLogger("counter.limits")

RECENT_S = 300  # how long a rejection is reported

OPTIONS = {
    Reason.COUNTERS_FULL: "--max-counters",
    Reason.WINDOWS_FULL: "--max-windows",
    Reason.TOMBSTONES_FULL: "--max-tombstones",
    Reason.KEYS_FULL: "--max-idempotency-keys",
}


@dataclass(frozen=True)
class LimitWarning:
    """A write was rejected at the limit that `option` sets. `detail` explains it to a person."""

    option: str
    detail: str


CONNECTIONS_FULL = LimitWarning("--max-connections", "this node has used all of --max-connections")


class LimitWarnings:
    """Logs rejected writes, and remembers the latest one for each limit. Thread-safe.

    Usage alone does not reveal them: a write with count permission is rejected at half of a
    limit, and a batch as soon as it does not fit.

    Args:
        clock: A monotonic clock, in seconds.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._log = ThrottledLog(log, clock)
        self._lock = threading.Lock()  # guards _latest
        self._latest: dict[str, tuple[LimitWarning, float]] = {}  # with its time, by option

    def observe(self, error: NotCounted) -> None:
        """Record a write that the store has rejected, if a limit was the reason."""
        if error.reason in OPTIONS:
            self.record(LimitWarning(OPTIONS[error.reason], str(error)))

    def record(self, warning: LimitWarning) -> None:
        """Record a rejected write. The log repeats each warning at most once a minute."""
        with self._lock:
            self._latest[warning.option] = warning, self._clock()
        self._log.warning(
            "rejecting writes at a limit: option=%s detail=%r", warning.option, warning.detail
        )

    def recent(self) -> list[LimitWarning]:
        """Return a warning for each limit that has rejected a write in the last RECENT_S."""
        since = self._clock() - RECENT_S
        with self._lock:
            return [warning for warning, at in self._latest.values() if at > since]
