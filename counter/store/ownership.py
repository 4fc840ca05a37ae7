"""Which replica a node writes to.

A replica must have one writer, or two increments would share an id. A node that shuts down
releases its replica to a peer, which keeps it as a *spare* for the next node that joins.
"""

from collections.abc import Callable

from counter.crdt.changes import VersionVector
from counter.crdt.errors import NotCounted, Reason
from counter.crdt.identifiers import MAX_SEQUENCE, Replica


class Ownership:
    """The replicas that one store may write to. Not thread-safe.

    Args:
        vector: The store's version vector, which the store keeps up to date.
        new_replica: Generates replica ids.

    Attributes:
        replica: The replica that this node writes to; None until its first write.
        sent_through: Its last sequence that may have been sent or saved.
        spares: The last sequence of each replica that has no writer.
    """

    def __init__(self, vector: VersionVector, new_replica: Callable[[], Replica]) -> None:
        self._vector = vector
        self._new_replica = new_replica
        self.replica: Replica | None = None
        self.sent_through = 0
        self.spares: dict[Replica, int] = {}
        self.is_stopped = False

    def writable_replica(self) -> Replica:
        """Return the replica to write to, choosing one on the first write."""
        if self.is_stopped:
            raise NotCounted(Reason.STOPPING, "this node is shutting down; use another one")
        if self.replica is None:
            replica = self._take_spare() or self._new_replica()
            self.sent_through = self._vector.get(replica, 0)
            self.replica = replica
        return self.replica

    def release(self) -> dict[Replica, int]:
        """Give up replicas for exactly one peer to adopt, as {replica: last sequence}.

        A stopped store releases all of them, including its own. A running one releases at most
        one spare, and keeps the last for itself if it has not written yet.
        """
        if self.is_stopped:
            if self.replica is not None and self.replica in self._vector:
                self.spares[self.replica] = self._vector[self.replica]
            self.replica = None
            released, self.spares = self.spares, {}
            return released
        if self.replica is None and len(self.spares) == 1:
            return {}
        spare = self._take_spare()
        return {spare: self._vector[spare]} if spare else {}

    def adopt(self, released: VersionVector) -> None:
        """Keep replicas that a peer released, except those running out of sequence numbers."""
        for replica, through in released.items():
            if 0 < through < MAX_SEQUENCE // 2 and replica != self.replica:
                self.spares[replica] = through

    def _take_spare(self) -> Replica | None:
        """Remove and return a spare replica that this node has applied in full."""
        for replica, through in self.spares.items():
            if self._vector.get(replica, 0) == through:
                del self.spares[replica]
                return replica
        return None
