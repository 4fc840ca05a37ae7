"""The origins and hosts that a node has refused, for GET /peers and the log.

A page that sends a beacon never sees the response, so only the node can tell a site's owner that
a name is missing from --cors-origin or --allow-host. Any stranger can cause a refusal, though.
Refusals are therefore notices rather than problems, and only a few are kept or logged.
"""

import logging
import threading
from collections import OrderedDict

from counter.process.logs import Throttle
from counter.process.system import Clock

log = logging.getLogger("counter.router")

MAX_NOTICES = 10
NOTICE_S = 24 * 3600  # A small site may have hours between two visitors.
NOTICE = "refused a request: if the name is yours, %s"


class Refusals:
    """The most recently refused origins and hosts. Thread-safe."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._log = Throttle(log, clock, max_topics=MAX_NOTICES)
        self._lock = threading.Lock()  # guards `_refused_at`
        self._refused_at: OrderedDict[str, float] = OrderedDict()  # by advice, oldest first

    def record(self, advice: str) -> None:
        """Note a refusal. `advice` says how to allow the name, and must be safe to display."""
        with self._lock:
            self._refused_at[advice] = self._clock.monotonic()
            self._refused_at.move_to_end(advice)
            if len(self._refused_at) > MAX_NOTICES:
                self._refused_at.popitem(last=False)
        self._log.warn(NOTICE, advice)

    def list_notices(self) -> list[str]:
        """Return a message for each recently refused origin or host, oldest first."""
        since = self._clock.monotonic() - NOTICE_S
        with self._lock:
            return [NOTICE % advice for advice, time in self._refused_at.items() if time > since]
