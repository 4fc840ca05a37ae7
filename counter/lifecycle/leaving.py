"""Graceful shutdown: getting this node's counts to a peer before it exits."""

import logging
from dataclasses import dataclass

from counter.config import Config
from counter.crdt.changes import VersionVector
from counter.lifecycle.handoff import Handoff
from counter.sync.table import SyncTable
from counter.sync.vectors import count_missing, covers
from counter.threads import timing
from peers import Gossip, Peer, PeerTable

log = logging.getLogger("counter.leaving")

PATIENCE_S = 1.0  # how long to wait for a peer that the shutdown could do without
POLL_S = 0.05


@dataclass(frozen=True)
class Drain:
    """The steps of a graceful shutdown."""

    config: Config
    peers: PeerTable
    sync: SyncTable
    gossip: Gossip
    handoff: Handoff

    def run(self, counts: VersionVector) -> int:
        """Get the increments in `counts` to a peer, and leave the cluster.

        Returns:
            The number of increments that no peer has acknowledged. If there are any, this node
            leaves silently. Its peers then list it as dead, so fresh reads know what is missing.
        """
        successor = self._find_successor(counts)
        if successor:
            self.handoff.give_replicas(successor)
        acked = [self.sync.status_of(peer.id).vector for peer in self.peers.known()]
        if unreplicated := count_missing(counts, acked):
            return unreplicated
        if counts and not successor and self.config.drain_timeout > 0 and not self.config.data:
            log.warning(
                "stopping with increments that only unresponsive peers have: count=%d",
                count_missing(counts, []),
            )
        self.gossip.leave(min(PATIENCE_S, self.config.drain_timeout))
        return 0

    def _find_successor(self, counts: VersionVector) -> Peer | None:
        """Send heartbeats, which make the peers pull, until one confirms that it has all counts.

        The other reachable peers get PATIENCE_S to do the same.
        """
        started_at = timing.monotonic()
        self.gossip.send_heartbeats(self.peers.active())
        # A seed that has restarted without --peers may depend on us to rejoin the cluster.
        self.gossip.find_missing_peers(min(PATIENCE_S, self.config.drain_timeout))
        while True:
            elapsed_s = timing.monotonic() - started_at
            confirmed = self._list_confirmed(counts, since=started_at)
            successor = self._choose_successor(confirmed)
            if successor:
                is_unanimous = all(peer.id in confirmed for peer in self.peers.reachable())
                is_done = is_unanimous or elapsed_s >= PATIENCE_S
            else:
                is_done = not counts or not self._expects_a_peer()
            if is_done or elapsed_s >= self.config.drain_timeout:
                return successor
            timing.sleep(POLL_S)
            self.gossip.send_heartbeats(self.peers.active())

    def _list_confirmed(self, counts: VersionVector, since: float) -> set[str]:
        """Return the ids of the peers with all counts. An older status may predate a crash."""
        confirmed = set()
        for peer in self.peers.active():
            progress = self.sync.progress(peer.id)
            if progress.received_at >= since and covers(progress.status.vector, counts):
                confirmed.add(peer.id)
        return confirmed

    def _choose_successor(self, confirmed: set[str]) -> Peer | None:
        """Return a confirmed peer that is staying or, if the whole cluster is stopping, any."""
        active = self.peers.active()
        staying = [peer for peer in active if not self.sync.status_of(peer.id).is_stopping]
        return next((peer for peer in staying or active if peer.id in confirmed), None)

    def _expects_a_peer(self) -> bool:
        # With a data file, the counts are safe without waiting for a seed to come up.
        return bool(self.peers.known()) or (self.gossip.is_seeking() and not self.config.data)
