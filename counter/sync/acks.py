"""Waiting until enough nodes have an increment: ?acks=N.

With acks=3 and an increment that is number 7 of replica A, the node pushes to two peers at once,
and waits until two of them report a version vector with A at 7 or more.
"""

import heapq
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from counter.crdt.identifiers import IncrementId, Replica
from counter.membership.view import Peer, PeerView
from counter.store import CounterStore
from counter.sync.table import SyncTable
from counter.threads.waiters import Waiters


@dataclass(frozen=True)
class Acks:
    """Blocks a request's thread until peers have acknowledged its write. Thread-safe."""

    store: CounterStore
    peers: PeerView
    sync: SyncTable
    waiters: Waiters
    push_now: Callable[[Iterable[Peer]], None]
    send_heartbeats: Callable[[Iterable[Peer]], None]

    def wait(self, increment_id: IncrementId, nodes: int, timeout_s: float) -> int:
        """Wait until `nodes` nodes, including this one, have an increment. Return how many do."""
        if self._count_acks(increment_id) < nodes:
            replica, _ = increment_id
            if replica in self.store.own_vector():
                self.push_now(self._furthest_ahead(replica, count=nodes - 1))
            else:  # the client has retried a request that another node counted
                self.send_heartbeats(self.peers.active())
            self.waiters.wait(lambda: self._count_acks(increment_id) >= nodes, timeout_s)
        return self._count_acks(increment_id)

    def _furthest_ahead(self, replica: Replica, count: int) -> list[Peer]:
        """Return the peers that have the most of a replica. One that hangs soon falls behind."""

        def acked(peer: Peer) -> int:
            return self.sync.status_of(peer.id).vector.get(replica, 0)

        return heapq.nlargest(count, self.peers.reachable(), key=acked)

    def _count_acks(self, increment_id: IncrementId) -> int:
        replica, sequence = increment_id
        addresses = set()  # not ids, because a crashed peer can be listed beside its successor
        for peer in self.peers.active():
            status = self.sync.status_of(peer.id)
            # A stopping peer hands over only what it had when it began to stop.
            if status.vector.get(replica, 0) >= sequence and not status.is_stopping:
                addresses.add(peer.target.address)
        return 1 + len(addresses)
