"""Statistics and warnings about requests, for GET /metrics, GET /peers and the log."""

import copy
import logging
import threading
from collections import defaultdict
from dataclasses import dataclass

from counter.api.node.histogram import Histogram
from counter.api.node.refusals import Refusals
from counter.errors import Reason, Rejected
from counter.process.logs import Throttle
from counter.process.system import Clock

log = logging.getLogger("counter.router")

WARNING_S = 300  # A limit is reported for this long after it last rejected a write.


@dataclass(frozen=True)
class LimitWarning:
    """Why a --max option has rejected a write, and when, in monotonic time."""

    detail: str
    rejected_at: float


class Monitor:
    """Counts responses, and notes the rejections that need an operator's attention. Thread-safe."""

    def __init__(self, clock: Clock) -> None:
        self.refusals = Refusals(clock)
        self._clock = clock
        self._log = Throttle(log, clock)
        self._lock = threading.Lock()  # guards `_responses` and `_durations`
        self._responses: dict[tuple[str, int], int] = defaultdict(int)
        self._durations: dict[str, Histogram] = defaultdict(Histogram)
        self._warning: LimitWarning | None = None

    def record_response(self, route: str, status: int, duration_s: float) -> None:
        """Count a response, and the time that the node took to prepare it."""
        with self._lock:
            self._responses[route, status] += 1
            self._durations[route].observe(duration_s)

    def count_responses(self) -> dict[tuple[str, int], int]:
        """Return the number of responses so far, by route and status."""
        with self._lock:
            return dict(self._responses)

    def copy_durations(self) -> dict[str, Histogram]:
        """Return a histogram of the requests' durations so far, by route."""
        with self._lock:
            return copy.deepcopy(self._durations)

    def record_rejection(self, rejected: Rejected) -> None:
        """Log a rejection if it shows that this node is full, or that an option may be wrong."""
        if rejected.reason is Reason.NOT_A_PEER:
            self._log.warn("refused a node: reason=%s", rejected.detail)
        elif rejected.reason in (Reason.FOREIGN_PAGE, Reason.WRONG_HOST):
            self.refusals.record(rejected.detail)
        elif rejected.is_at_limit:
            self._warning = LimitWarning(rejected.detail, rejected_at=self._clock.monotonic())
            self._log.warn("rejecting writes at a limit: %s", rejected.detail)

    def limit_warning(self) -> str | None:
        """Return why a limit has recently rejected a write, or None if no limit has."""
        warning = self._warning
        if warning and self._clock.monotonic() < warning.rejected_at + WARNING_S:
            return warning.detail
        return None
