"""Handing this node's replicas to other nodes. crdt/ownership.py explains why nodes do that."""

import threading

from counter.crdt.ownership import Ownership


class Handoff:
    """Gives replicas away when this node shuts down or another node joins. Thread-safe.

    Args:
        lock: The store's lock, which guards `ownership` and the table.
        ownership: The replicas that this node owns.
    """

    def __init__(self, lock: threading.Lock, ownership: Ownership) -> None:
        self._lock = lock
        self._ownership = ownership

    def close(self, successor_id: str | None) -> None:
        """Reject further writes from clients, and give all replicas to the successor, if any."""
        ownership = self._ownership
        with self._lock:
            ownership.is_closed = True
            owns_replicas = ownership.current is not None or bool(ownership.spares)
            if successor_id is None or not owns_replicas:
                return

            # Each transfer is a write to the current replica, so that replica must go last.
            current = ownership.writable_replica()
            for spare in ownership.spares.copy():
                ownership.transfer(spare, successor_id)
            ownership.transfer(current, successor_id)

    def offer_spare(self, node_id: str) -> None:
        """Give a spare replica to a joining node, unless that node has already been given one."""
        ownership = self._ownership
        with self._lock:
            # A node that has not written yet keeps one spare for its own first write.
            spares_to_keep = 1 if ownership.current is None else 0
            has_surplus = len(ownership.spares) > spares_to_keep
            if has_surplus and not ownership.was_given_replica(node_id):
                ownership.transfer(ownership.spares[-1], node_id)

    def release(self) -> str | None:
        """Give up the current replica, if there is one, and return it. Call this after close()."""
        with self._lock:
            replica = self._ownership.current
            self._ownership.current = None
            return replica

    def resume(self, replica: str) -> None:
        """Continue a replica that the previous run has released, unless another has been begun."""
        with self._lock:
            if self._ownership.current is None:
                self._ownership.current = replica
