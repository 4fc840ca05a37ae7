"""Giving spare replicas to joining nodes, so that a restart does not add a row to every counter.

A stopping node hands its replica to a peer, which keeps it as a spare; see crdt/ownership.py.
"""

from dataclasses import dataclass

from counter.cluster.membership import PeerTable
from counter.cluster.protocol import Message
from counter.cluster.tracker import SyncTracker
from counter.store.handoff import Handoff


@dataclass(frozen=True, kw_only=True)
class SpareReplicas:
    """Watches the heartbeats for nodes that could use a spare replica. Thread-safe."""

    handoff: Handoff
    peers: PeerTable
    tracker: SyncTracker

    def offer(self, heartbeat: Message) -> None:
        """Offer a spare replica to the sender of a heartbeat, if the sender is still joining."""
        peer = self.peers.get(heartbeat.sender.id)
        if peer is None or peer.has_left or not self.tracker.has_joined:
            return
        # This heartbeat may have been overtaken by a later one, which the tracker has seen.
        has_joined = heartbeat.has_joined or self.tracker.status(peer).has_joined
        if not has_joined:
            self.handoff.offer_spare(peer.id)
