"""Graceful shutdown: getting this node's counts to a peer before it exits.

1. The node stops counting, and wakes the requests that are waiting for something.
2. It sends heartbeats, which make its peers pull, until one of them has all of its counts.
3. It gives its replica to that peer, its *successor*; see handoff.py.
4. It tells its peers that it has left, so that they do not wait for it to come back.
"""

import logging
from dataclasses import dataclass

from counter.config import Config
from counter.crdt.changes import VersionVector
from counter.lifecycle.gossiper import Gossiper
from counter.lifecycle.handoff import Handoff
from counter.membership.view import Peer, PeerView
from counter.store import CounterStore
from counter.sync.table import SyncTable
from counter.sync.vectors import count_missing, covers
from counter.threads import timing
from counter.threads.waiters import Waiters

log = logging.getLogger("counter.leaving")

PATIENCE_S = 1.0  # how long to wait for further peers, once one would be enough
POLL_S = 0.05


@dataclass(frozen=True)
class Drain:
    """The steps of a graceful shutdown."""

    config: Config
    store: CounterStore
    peers: PeerView
    sync: SyncTable
    gossip: Gossiper
    handoff: Handoff
    waiters: Waiters

    def run(self) -> int:
        """Stop counting, get this node's increments to a peer, and leave the cluster.

        Returns:
            The number of increments that no peer has acknowledged. If there are any, this node
            leaves silently. Its peers then list it as dead, so fresh reads know what is missing.
        """
        self.sync.is_stopping = True
        self.waiters.close()
        self.store.stop()
        counts = self.store.vector()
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

    def log_unreplicated(self, count: int, *, is_in_data_file: bool) -> None:
        """Say what has become of the increments that run() could not get to a peer."""
        if count and not is_in_data_file:
            log.warning("stopping with increments that no other node has: count=%d", count)
        elif count and self.peers.known():
            log.info("some increments exist only in the data file: count=%d", count)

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
