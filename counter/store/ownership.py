"""Which replica a node writes to, and how replicas are handed from node to node.

A replica must have only one writer, or two increments would share an id. A node could simply
start a new replica whenever it starts, but then every restart would add an entry to every version
vector. So a replica is passed on instead:

    1. Node A shuts down. It stops writing and releases its replica, which ends at number 41.
    2. Node B adopts the replica, and keeps it as a *spare*.
    3. Node C joins and asks its peers for a replica. B releases the spare, and C adopts it.
    4. On its first write, C has applied all 41 increments, so it continues with number 42.

A node that has no spare on its first write, as after a crash, starts a new replica.
"""

import threading
from collections.abc import Callable

from counter.crdt.changes import VersionVector
from counter.crdt.errors import NotCounted, Reason
from counter.crdt.identifiers import MAX_SEQUENCE, Replica


class Ownership:
    """The replicas that one store may write to.

    Args:
        lock: The store's lock, which guards this object too.
        vector: The store's version vector, which the store keeps up to date.
        new_replica: Generates replica ids.

    Attributes:
        replica: The replica that this node writes to; None until its first write.
        is_stopped: Whether the node is shutting down, and rejects writes.
    """

    def __init__(
        self, lock: threading.Lock, vector: VersionVector, new_replica: Callable[[], Replica]
    ) -> None:
        self._lock = lock
        self._vector = vector
        self._new_replica = new_replica
        self.replica: Replica | None = None
        self.is_stopped = False
        self._spares: dict[Replica, int] = {}  # the last sequence of each
        self._sent_through = 0  # the last sequence of `replica` that may have been sent or saved

    def writable_replica(self) -> Replica:
        """Return the replica to write to, choosing it on first use. The caller holds the lock.

        Raises:
            NotCounted: The node is shutting down.
        """
        if self.is_stopped:
            raise NotCounted(Reason.STOPPING, "this node is shutting down; use another one")
        if self.replica is None:
            replica = self._take_spare() or self._new_replica()
            self._sent_through = self._vector.get(replica, 0)
            self.replica = replica
        return self.replica

    # Handoff

    def has_replica(self) -> bool:
        """Return whether this node has a replica of its own, or a spare one."""
        with self._lock:
            return self.replica is not None or bool(self._spares)

    def release(self) -> dict[Replica, int]:
        """Give up replicas for exactly one peer to adopt, as {replica: last sequence}.

        A stopped store releases all of them, including its own. A running one releases at most
        one spare. If it has not written yet, it keeps its last spare for itself.
        """
        with self._lock:
            if self.is_stopped:
                return self._release_all()
            if self.replica is None and len(self._spares) == 1:
                return {}
            spare = self._take_spare()
            return {spare: self._vector[spare]} if spare else {}

    def adopt(self, released: VersionVector) -> None:
        """Keep the replicas that a peer has released as spares.

        A replica is ignored if it is empty, or has used half of its sequence numbers.
        """
        with self._lock:
            for replica, through in released.items():
                if 0 < through < MAX_SEQUENCE // 2 and replica != self.replica:
                    self._spares[replica] = through

    def _release_all(self) -> dict[Replica, int]:
        if self.replica is not None and self.replica in self._vector:
            self._spares[self.replica] = self._vector[self.replica]
        self.replica = None
        released, self._spares = self._spares, {}
        return released

    def _take_spare(self) -> Replica | None:
        """Remove and return a spare replica that this node has applied in full."""
        for replica, through in self._spares.items():
            if self._vector.get(replica, 0) == through:
                del self._spares[replica]
                return replica
        return None

    # Detecting a second writer

    def mark_sent(self, vector: VersionVector) -> None:
        """Note that changes up to `vector` may be sent or saved. The caller holds the lock."""
        if self.replica is not None and self.replica in vector:
            self._sent_through = vector[self.replica]

    def is_cloned(self, peer_vector: VersionVector) -> bool:
        """Return whether another process has written to this node's replica. Takes no lock.

        If a peer has our increment 50 and we have sent only 41, the rest came from a copy of
        this process, as when a virtual machine is resumed from a snapshot.
        """
        replica = self.replica
        return replica is not None and peer_vector.get(replica, 0) > self._sent_through
