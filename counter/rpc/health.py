"""How well this node's peer messages are doing, for the metrics, the log and /readyz."""

import logging
import threading
from math import inf

from counter.rpc.errors import PeerRejected
from counter.system.logs import ThrottledLog
from counter.threads import timing


class Traffic:
    """Running totals of peer traffic, for the metrics. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()  # guards _totals
        # Every total is exported from the start, or rate() would miss its first increase.
        self._totals = {
            "messages_sent": 0,
            "messages_failed": 0,
            "messages_refused": 0,
            "sent_bytes": 0,
            "received_bytes": 0,
        }

    def add(self, **amounts: int) -> None:
        """Add to the named totals."""
        with self._lock:
            for name, amount in amounts.items():
                self._totals[name] += amount

    def totals(self) -> dict[str, int]:
        """Return all totals by name."""
        with self._lock:
            return self._totals.copy()


class Rejections:
    """Logs that this node and another cannot work together, and remembers why. Thread-safe."""

    def __init__(self) -> None:
        self._log = ThrottledLog(logging.getLogger("counter.peers"), timing.monotonic)
        self._latest = (-inf, "")  # the monotonic time and the reason

    def record(self, address: str, error: PeerRejected) -> None:
        """Record a rejection by or of the node at an address."""
        self._log.warning("messages to a peer fail: addr=%s error=%s", address, str(error))
        self._latest = (timing.monotonic(), f"{address}: {error}")

    def recent(self, within_s: float) -> str | None:
        """Return the reason for the latest rejection, unless that is older than `within_s`."""
        rejected_at, reason = self._latest
        return reason if timing.monotonic() - rejected_at < within_s else None
