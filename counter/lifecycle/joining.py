"""Deciding that a new node has caught up, and may serve its counts.

Node C starts and meets B, whose version vector is {A: 7, B: 2}. That vector is C's *goal* for B.
If B had already caught up, it is a *source*, and C is done once it has reached its goal for each
reachable peer.

Without a source, C cannot tell whether the whole cluster is starting, or whether the one node that
has the counts is just slow. So it also waits, for at most --join-timeout:

- for every member that it has heard of,
- for the seeds that it or those members are still seeking, and
- for the *discovery period*, in which any node that has C as a seed will find it.
"""

import logging
from dataclasses import dataclass, field

from counter.config import Config
from counter.membership.seeds import Seeds
from counter.membership.view import Peer, PeerView
from counter.rpc.client import Target
from counter.rpc.health import Rejections
from counter.rpc.messages import SyncStatus
from counter.store import CounterStore
from counter.sync.table import UNKNOWN, SyncTable
from counter.sync.vectors import covers

log = logging.getLogger("counter.joining")


@dataclass
class JoinProgress:
    """Watches a new node catch up. Gossip and replication do the work. For one thread.

    Attributes:
        obstacle: Why the node has not caught up yet. Any thread may read it.
    """

    config: Config
    store: CounterStore
    peers: PeerView
    seeds: Seeds
    sync: SyncTable
    rejections: Rejections
    obstacle: str = "it has only just started"
    _goals: dict[str, SyncStatus] = field(default_factory=dict)  # keyed by peer id

    def is_complete(self, elapsed_s: float) -> bool:
        """Return whether the node has caught up, or has waited for as long as it should."""
        known = self.peers.known()
        self._update_goals(known)
        has_source = any(
            self._goals[peer.id].has_caught_up for peer in filter(self._has_all, known)
        )
        if reason := self._rejection():
            self.obstacle = f"it cannot work with {reason}"
            return False
        awaited = self._list_awaited(known, has_source)
        if not awaited:
            return has_source or elapsed_s >= self.config.discovery_period
        self.obstacle = f"waiting for {', '.join(awaited)}"
        if elapsed_s < self.config.join_timeout or any(map(self._is_downloading_from, known)):
            return False
        for address in awaited:
            log.warning("join timed out, continuing without a peer: addr=%s", address)
        return True

    def is_catching_up(self) -> bool:
        """Return whether a running peer has counts that this node has yet to download."""
        self._update_goals(known := self.peers.known())
        return any(
            self._is_downloading_from(peer) or (peer.is_reachable and not self._has_all(peer))
            for peer in known
        )

    def knows_cluster(self, elapsed_s: float) -> bool:
        """Return whether the node has met a source, or has had the time to be found."""
        has_source = any(self.sync.status_of(peer.id).has_caught_up for peer in self.peers.known())
        return has_source or elapsed_s >= self.config.discovery_period

    def expects_no_more_peers(self, elapsed_s: float) -> bool:
        """Return whether there is no point in waiting for the seeds."""
        is_alone = elapsed_s >= self.config.discovery_period and self.seeds.are_all_down()
        return is_alone or elapsed_s >= self.config.join_timeout

    def _update_goals(self, known: list[Peer]) -> None:
        """Take each peer's first version vector as its goal, and again once it has caught up.

        Its latest vector would not do, because a busy peer is always a little ahead.
        """
        for peer in known:
            goal, status = self._goals.get(peer.id, UNKNOWN), self.sync.status_of(peer.id)
            if goal is UNKNOWN or (status.has_caught_up and not goal.has_caught_up):
                self._goals[peer.id] = status

    def _list_awaited(self, known: list[Peer], has_source: bool) -> list[str]:
        if has_source:
            awaited = [peer for peer in known if peer.is_reachable and not self._has_all(peer)]
            # If the source says that a seed is dead or has left, there is no point in waiting.
            accounted_for = [Target(each.id, each.address) for each in self.peers.members()]
        else:
            awaited = [peer for peer in known if peer.member.is_seeking or not self._has_all(peer)]
            accounted_for = [peer.target for peer in known]
        missing_seeds = self.seeds.missing(accounted_for)
        return sorted({*missing_seeds, *(peer.address for peer in awaited)})

    def _has_all(self, peer: Peer) -> bool:
        goal = self._goals[peer.id]
        return goal is not UNKNOWN and covers(self.store.vector(), goal.vector)

    def _is_downloading_from(self, peer: Peer) -> bool:
        return peer.is_active and not covers(self.store.vector(), self._goals[peer.id].vector)

    def _rejection(self) -> str | None:
        """Return why this node cannot join, such as a wrong secret, or None if it can.

        A rejection by one node does not matter if the seeds have led to another.
        """
        active = [peer.target for peer in self.peers.active()]
        if self.seeds.found_addresses(active) or (active and not self.config.peers):
            return None
        return self.rejections.recent(self.config.peer_timeout)
