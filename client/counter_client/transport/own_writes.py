"""Read-your-writes consistency across nodes."""

import threading

from .process import ProcessLocal
from .sessions import replica_of


class OwnWrites:
    """The increments that a read must wait for to see this client's writes.

    Nodes apply a replica's increments in order, so the latest id per replica is enough.
    """

    def __init__(self, capacity: int) -> None:
        self.ids: tuple[str, ...] = ()  # newest first; a forked child inherits them
        self._capacity = capacity
        # Guards updates of `ids`. The lambda defers the lookup of `threading.Lock`, which gevent
        # may patch after the client is created.
        self._lock = ProcessLocal(lambda: threading.Lock())

    def add(self, increment_id: str) -> None:
        """Record an acknowledged write."""
        replica = replica_of(increment_id)
        with self._lock.get():
            # Threads can finish out of order. Ids end in a fixed-width sequence number, so the
            # greatest string is the replica's latest write.
            same_replica = [each for each in self.ids if each.startswith(replica)]
            other_replicas = [each for each in self.ids if not each.startswith(replica)]
            latest = max([increment_id, *same_replica])
            self.ids = (latest, *other_replicas)[: self._capacity]

    def discard(self, ids: tuple[str, ...]) -> None:
        """Stop making reads wait for the increments with the given ids."""
        with self._lock.get():
            self.ids = tuple(each for each in self.ids if each not in ids)
