"""What a node remembers about its responses, for GET /metrics, GET /peers and the log."""

import logging
import threading
from collections import Counter

from counter.errors import Rejected
from counter.process.system import Clock

log = logging.getLogger("counter.limits")

WARNING_S = 300  # how long a limit that was reached is reported


class Monitor:
    """Counts responses, and notes when a --max option makes the node reject writes. Thread-safe."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._lock = threading.Lock()  # guards the two tables below
        self._responses: Counter[tuple[str, int]] = Counter()
        self._limits_reached: dict[str, tuple[float, str]] = {}  # when and how, by option

    def record_response(self, route: str, status: int) -> None:
        """Count a response."""
        with self._lock:
            self._responses[route, status] += 1

    def count_responses(self) -> dict[tuple[str, int], int]:
        """Return the number of responses so far, by route and status."""
        with self._lock:
            return dict(self._responses)

    def record_rejection(self, rejected: Rejected) -> None:
        """Note a rejection if a limit caused it. Only the first of a series is logged."""
        if "option" not in rejected.fields:
            return
        option = str(rejected.fields["option"])
        is_news = option not in self.limit_warnings()
        with self._lock:
            self._limits_reached[option] = self._clock.monotonic(), rejected.detail
        if is_news:
            log.warning("rejecting writes: %s", rejected.detail)

    def limit_warnings(self) -> dict[str, str]:
        """Return the options at whose limit a write was rejected lately, each with the reason."""
        since = self._clock.monotonic() - WARNING_S
        with self._lock:
            reached = self._limits_reached.items()
            return {option: detail for option, (at, detail) in reached if at > since}
