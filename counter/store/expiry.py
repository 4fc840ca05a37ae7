"""Removing expired windows, cancellations and idempotency records.

Expiry is not replicated: each node removes data by its own clock. A million windows can expire in
the same second, so the work is done in small steps, with the lock released in between.
"""

import threading

from counter.crdt.changes import VersionVector
from counter.crdt.containers import Interval
from counter.crdt.state import State

from .checkpoints import Checkpoints
from .keyed_writes import KeyedWrites
from .limits import ITEMS_PER_LOCK

# The maximum difference between two trusted clocks. A window is removed this long after it has
# expired, because a peer whose clock is behind may still be writing to it.
MAX_CLOCK_SKEW_S = 60.0


class Expiry:
    """Frees a store's expired data. Thread-safe. The arguments are the parts of the store."""

    def __init__(
        self, lock: threading.Lock, state: State, keys: KeyedWrites, checkpoints: Checkpoints
    ) -> None:
        self._lock = lock
        self._state = state
        self._keys = keys
        self._checkpoints = checkpoints

    def run(self, deadlines: Interval, acked: VersionVector) -> None:
        """Remove everything that has expired. Call this periodically.

        Args:
            deadlines: Data is removed if the Unix time at which it is due lies in this interval,
                which ends at the current time.
            acked: What every peer has applied; empty while a peer is missing. An expired record
                that is not included stays while there is room, since it may reveal a duplicate.
        """
        has_more = True
        while has_more:
            with self._lock:
                has_more = self._step(deadlines, acked)

    def _step(self, deadlines: Interval, acked: VersionVector) -> bool:
        """Remove a limited amount of each kind of data, and return whether there may be more."""
        state, now = self._state, deadlines.until
        removals = state.records.expire(deadlines, acked, ITEMS_PER_LOCK)
        removals += state.expire_windows(deadlines.earlier_by(MAX_CLOCK_SKEW_S), ITEMS_PER_LOCK)
        self._checkpoints.add_removals(removals)
        has_evicted = self._keys.evict_excess(now)
        has_released = state.counters.release_idle_series(now, ITEMS_PER_LOCK)
        return bool(removals) or has_evicted or has_released

    def limit_keys(self) -> None:
        """Keep within --max-idempotency-keys, for a node that cannot rely on its own clock.

        Its peers keep sending records, each with the time of a clock that was trusted. The true
        time is no earlier than the newest of those, so that stands in for this node's clock.
        """
        has_more = True
        while has_more:
            with self._lock:
                has_more = self._keys.evict_excess(self._state.records.latest_accepted_at)

    def pop_raised_keeps(self) -> list[str]:
        """Return the counters whose retention (KEEP) has been raised since the last call."""
        with self._lock:
            return self._state.counters.pop_raised_keeps()
