"""What the data file needs in order to catch up with the store.

The file is like a peer: it has a version vector, and is sent the changes that follow it. Unlike a
peer, it does not expire anything by itself, so it is also told what the store has removed.
"""

import threading
from collections.abc import Iterator
from itertools import chain
from typing import NamedTuple

from counter.crdt.changes import Change, Removal, VersionVector
from counter.crdt.state import State

from .ownership import Ownership


class Checkpoint(NamedTuple):
    """The updates for a data file, all taken at the same moment.

    Attributes:
        removals: What has expired since the previous checkpoint. Delete this first.
        changes: What to save after that.
        log_position: How much of the cancellation log the file has once they are saved.
    """

    removals: list[Removal]
    changes: Iterator[Change]
    log_position: int


class Checkpoints:
    """Supplies the data file's writer with updates.

    Args:
        lock: The store's lock, which guards this object too.
        state: The store's state.
        ownership: Is told which of this node's increments have left its memory.
        has_file: Whether anything takes checkpoints. If not, removals are not collected.
    """

    def __init__(
        self, lock: threading.Lock, state: State, ownership: Ownership, has_file: bool
    ) -> None:
        self._lock = lock
        self._state = state
        self._ownership = ownership
        self._has_file = has_file
        self._removals: list[Removal] = []

    def take(self, saved: VersionVector, log_position: int) -> Checkpoint:
        """Return the updates for a file with this version vector and cancellation log position."""
        with self._lock:
            removals, self._removals = self._removals, []
            after = {replica: saved.get(replica, 0) for replica in self._state.vector}
            snapshot = self._state.snapshot(after)
            self._ownership.mark_sent(snapshot.vector)
            cancellations, log_position = self._state.cancellations.log.after(log_position)
        return Checkpoint(removals, chain(cancellations, snapshot), log_position)

    def add_removals(self, removals: list[Removal]) -> None:
        """Include these in the next checkpoint. The caller holds the lock."""
        if self._has_file:
            self._removals += removals

    def discard_removals(self) -> None:
        """Forget the removals, so that they do not pile up while the file is unusable."""
        with self._lock:
            self._removals.clear()
