"""Waiting for peers on behalf of a client: ?acks=N and ?fresh=true."""

import heapq
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from counter.crdt.identifiers import IncrementId, Replica
from counter.membership.seeds import Seeds
from counter.store import CounterStore
from counter.sync.table import SyncTable
from counter.sync.vectors import count_missing, covers
from counter.threads import timing
from counter.threads.waiters import Waiters
from peers import Gossip, Peer, PeerTable
from replication import Replicator


@dataclass(frozen=True)
class Freshness:
    """The result of catching up with all peers for a fresh read."""

    nodes: int  # the number of nodes that the read covers, including this one
    dead: list[str]  # addresses of peers or seeds that could not be asked
    timed_out: list[str]  # addresses of peers that did not respond in time


@dataclass(frozen=True)
class PeerWaits:
    """Blocks request threads until peers have caught up, or this node has. Thread-safe."""

    store: CounterStore
    peers: PeerTable
    seeds: Seeds
    sync: SyncTable
    gossip: Gossip
    replicator: Replicator
    waiters: Waiters

    def wait_for_acks(self, increment_id: IncrementId, nodes: int, timeout_s: float) -> int:
        """Wait until `nodes` nodes, including this one, have an increment. Return how many do."""
        if self._count_acks(increment_id) < nodes:
            replica, _ = increment_id
            if replica in self.store.own_vector():
                self.replicator.push_now(self._furthest_ahead(replica, count=nodes - 1))
            else:  # the client has retried a request that another node counted
                self.gossip.send_heartbeats(self.peers.active())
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

    def count_unacked(self, peer_id: str) -> int:
        """Return how many of this node's own increments a peer has not acknowledged."""
        return count_missing(self.store.own_vector(), [self.sync.status_of(peer_id).vector])

    def catch_up(self, timeout_s: float, *, ignore_dead: bool) -> Freshness:
        """Wait until this node has every increment that any peer has applied so far.

        Unless `ignore_dead` is set, this gives up as soon as any peer is dead.
        """
        deadline = timing.monotonic() + timeout_s
        last_beat = self.peers.own.beat  # any heartbeat with a higher one is sent after this point
        asked = {peer.id for peer in self.peers.active()}

        def list_dead() -> list[Peer]:
            return [] if ignore_dead else self.peers.dead()

        def list_pending(is_done: Callable[[str], bool]) -> list[Peer]:
            return [
                each for each in self.peers.active() if each.id in asked and not is_done(each.id)
            ]

        def wait_for_all(is_done: Callable[[str], bool]) -> None:
            remaining_s = deadline - timing.monotonic()
            self.waiters.wait(lambda: bool(list_dead()) or not list_pending(is_done), remaining_s)

        # Ask every peer for its version vector. One that is ahead of ours starts a pull.
        def has_responded(peer_id: str) -> bool:
            return self.sync.progress(peer_id).acked_beat > last_beat

        self.gossip.send_heartbeats(self.peers.active())
        wait_for_all(has_responded)
        goals = {each: self.sync.status_of(each).vector for each in filter(has_responded, asked)}

        # Wait until our vector covers all of theirs.
        def is_covered(peer_id: str) -> bool:
            return peer_id in goals and covers(self.store.vector(), goals[peer_id])

        wait_for_all(is_covered)
        dead, late = list_dead(), list_pending(is_covered)
        has_anyone_left = not asked <= {peer.id for peer in self.peers.known()}
        if has_anyone_left and not dead and not late:
            # It may have given its increments to a peer that had already responded.
            return self.catch_up(deadline - timing.monotonic(), ignore_dead=ignore_dead)
        # A node that has never met its cluster cannot know what it is missing.
        seeds = [] if ignore_dead or self.peers.known() else self.seeds.unreached()
        nodes = 1 + sum(map(is_covered, asked))
        return Freshness(nodes, _addresses(dead) + seeds, _addresses(late))


def _addresses(peers: Iterable[Peer]) -> list[str]:
    return [peer.address for peer in peers]
