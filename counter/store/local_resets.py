"""Resets and deletions that a client asks this node for. crdt/resets.py explains their effect.

One request can take several resets, because each window is stored as a counter of its own. For
example, visits@1h:60/490512 is the hour that starts 490,512 hours after 1970, kept for 60 hours.

    reset("visits", 9)       visits to 9
    reset("visits@1h", 9)    visits@1h:60/490512 to 0, and visits@1h:400/490512 to 9, if the
                             current window was written with both retentions
    delete("visits@1h")      every window to 0, and last visits@1h:60/0 to 0

Only the last reset goes into the request's idempotency record. The others depend on which windows
a node has, so a retry at another node would not match them. That is why a deletion ends with
window number 0, which is the same at every node.
"""

import threading
from collections.abc import Callable

from counter.config import Config
from counter.crdt.changes import Batch, VersionVector
from counter.crdt.identifiers import IncrementId, Key, Replica
from counter.crdt.state import State
from counter.crdt.windows import is_windowed, resolve_name

from .keyed_writes import KeyedWrites
from .limits import check_reset
from .ownership import Ownership
from .writes import NO_OPTIONS, IncrementResult, WriteOptions


class LocalResets:
    """Resets and deletes a store's counters. Thread-safe.

    The arguments are the parts of the store. `announce` is called under the lock with the
    (counter, value) pairs of each request that was not a replay.
    """

    def __init__(
        self,
        lock: threading.Lock,
        state: State,
        config: Config,
        ownership: Ownership,
        keys: KeyedWrites,
        announce: Callable[[Batch], None],
    ) -> None:
        self._lock = lock
        self._state = state
        self._config = config
        self._ownership = ownership
        self._keys = keys
        self._announce = announce
        self._stable: dict[Replica, int] = {}  # what every peer has applied

    def reset(
        self,
        name: str,
        value: int,
        now: float,
        key: Key | None = None,
        options: WriteOptions = NO_OPTIONS,
    ) -> IncrementResult:
        """Set a counter, or one window of a series, to `value`. Setting it to 0 deletes it.

        Increments that have not reached this node yet survive and are added to the value.
        Concurrent resets each erase what their node had applied, but only one value counts.
        The other arguments and the result are those of CounterStore.increment().

        Raises:
            NotCounted: The write was rejected. Nothing is changed.
        """
        with self._lock:
            table = self._state.counters
            counter = self._state.resolve(name, options.event_time(now))
            batch = (*((sibling, 0) for sibling in table.siblings(counter)), (counter, value))
            increment_id, is_replay = self._reset_all(batch, now, key, options)
            return IncrementResult(increment_id, {name: table.value(counter)}, is_replay)

    def delete(self, name: str, now: float, key: Key | None = None) -> IncrementResult:
        """Reset a counter, or every window of a series, to 0. Otherwise like reset()."""
        if not is_windowed(name):
            return self.reset(name, 0, now, key)
        with self._lock:
            table = self._state.counters
            current = self._state.resolve(name, now)
            windows = [*table.windows_of(current), resolve_name(name, at=0)]
            batch = tuple((window, 0) for window in windows)
            increment_id, is_replay = self._reset_all(batch, now, key, NO_OPTIONS)
            return IncrementResult(increment_id, {name: table.value(current)}, is_replay)

    def _reset_all(
        self, batch: Batch, now: float, key: Key | None, options: WriteOptions
    ) -> tuple[IncrementId, bool]:
        """Apply (counter, value) pairs. Return the last id, and whether this was a replay."""
        replica, last = self._ownership.writable_replica(), batch[-1:]
        if key:
            original_id = self._keys.find_or_make_room(replica, key, last, now, is_reset=True)
            if original_id:
                return original_id, True
        check_reset(self._config, self._state, last, now, options)
        for counter, value in batch:
            increment_id = self._state.reset(replica, counter, value, self._stable)
        if key:
            self._keys.remember(increment_id, key, last, now, is_reset=True)
        self._announce(batch)
        self._state.resets.sweep_deleted()
        return increment_id, False

    def mark_stable(self, acked: VersionVector) -> None:
        """Record what every peer has applied.

        A reset normally repeats what earlier resets of its counter have erased, in case a peer
        has missed them. It can leave out those that every peer has.
        """
        with self._lock:
            self._stable.update(acked)
