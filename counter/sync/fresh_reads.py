"""Catching up with every peer before a read: ?fresh=true.

The node sends each peer a heartbeat. The responses show their version vectors, and a vector that
is ahead starts a pull. The read goes ahead once this node has everything in those vectors.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from counter.membership.seeds import Seeds
from counter.membership.view import Peer, PeerView
from counter.store import CounterStore
from counter.sync.table import SyncTable
from counter.sync.vectors import covers
from counter.threads import timing
from counter.threads.waiters import Waiters


@dataclass(frozen=True)
class Freshness:
    """The result of catching up with all peers for a fresh read."""

    nodes: int  # the number of nodes that the read covers, including this one
    dead: list[str]  # addresses of peers or seeds that could not be asked
    timed_out: list[str]  # addresses of peers that did not respond in time


@dataclass(frozen=True)
class FreshReads:
    """Blocks a request's thread until this node has caught up with its peers. Thread-safe."""

    store: CounterStore
    peers: PeerView
    seeds: Seeds
    sync: SyncTable
    waiters: Waiters
    send_heartbeats: Callable[[Iterable[Peer]], None]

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

        self.send_heartbeats(self.peers.active())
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
