"""Passing a stopped node's replica to a new node, so that restarts do not grow the vectors.

A stopping node gives its replica to a peer, and the next node that joins asks for it. A replica
must never have two writers, so each message is handled at most once. If one is lost, the replica
is merely retired.
"""

import contextlib
from collections.abc import Iterable

from counter.membership.view import Peer
from counter.rpc.client import PeerClient
from counter.rpc.errors import PeerError
from counter.rpc.messages import ADOPT, HANDOFF, Empty, SpareReplicas
from counter.rpc.sessions import never_retry
from counter.store import CounterStore

ONE_ATTEMPT = never_retry(timeout_s=1.0)


class Handoff:
    """Both ends of /internal/handoff and /internal/adopt. Thread-safe."""

    def __init__(self, store: CounterStore, client: PeerClient) -> None:
        self._store = store
        self._client = client

    def give_replicas(self, peer: Peer) -> None:
        """Give all of this node's replicas to a peer. The store must have been stopped."""
        spares = SpareReplicas(self._store.ownership.release())
        with contextlib.suppress(PeerError):
            self._client.call(peer.target, HANDOFF, spares, ONE_ATTEMPT)

    def handle_handoff(self, spares: SpareReplicas, _sender_id: str) -> Empty:
        """Keep a stopping node's replicas for new nodes: POST /internal/handoff."""
        self._store.ownership.adopt(spares.last_sequences)
        return Empty()

    def ask_for_replica(self, peers: Iterable[Peer]) -> None:
        """Ask one peer after another for a spare replica, until this node has one."""
        for peer in peers:
            if self._store.ownership.has_replica():
                return
            with contextlib.suppress(PeerError):
                spares = self._client.call(peer.target, ADOPT, Empty(), ONE_ATTEMPT)
                self._store.ownership.adopt(spares.last_sequences)

    def handle_adopt(self, _request: Empty, _sender_id: str) -> SpareReplicas:
        """Give a new node a replica, if there is a spare one: POST /internal/adopt."""
        return SpareReplicas(self._store.ownership.release())
