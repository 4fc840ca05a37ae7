"""When a node may call itself ready, and when it may stop. These decisions are pure functions.

A rolling restart relies on both. If a node were ready while it is empty, the next one to be
stopped could be the last that has the counts.
"""

import enum
from dataclasses import dataclass

from counter.cluster.guarded_time import MAX_SKEW_S
from counter.cluster.membership import Peer
from counter.config import Config
from counter.crdt.table import Vector, covers
from counter.errors import PeerRefused

HEARTBEAT_TRAVEL_S = 0.35  # for a heartbeat to arrive, once it is due


class Obstacle(enum.Enum):
    """Why a node has not joined yet. GET /readyz shows the value."""

    CATCHING_UP = "it is fetching the counts from a peer"
    REFUSED = "a seed refuses it"
    NODE_MISSING = "a seed or a former peer has not responded"
    JUST_STARTED = "it is waiting to see if it is another node's seed"


@dataclass(frozen=True, kw_only=True)
class JoinState:
    """What a starting node has seen so far."""

    peers: list[Peer]  # a snapshot of those that are active or dead
    seed_errors: list[Exception]  # one for each seed that has never responded
    is_downloading: bool
    has_full_copy: bool  # whether it has had everything that a joined peer had
    uptime_s: float


def find_obstacle(state: JoinState, config: Config) -> Obstacle | None:
    """Return why a node may still lack counts. The first line that applies decides.

    What it has seen                                 It waits
    all the counts of a peer that has joined         no longer
    a peer with counts that it has yet to fetch      for as long as that takes
    a seed with another secret or other settings     until that changes
    nothing from a peer, a seed or a peer's seed     until --join-timeout
    none of these, so the cluster may be new         for one round of other nodes' seeds
    """
    if state.has_full_copy:
        return None
    if _has_counts_to_fetch(state):
        return Obstacle.CATCHING_UP
    if any(isinstance(error, PeerRefused) for error in state.seed_errors):
        return Obstacle.REFUSED
    awaits_peer = any(peer.member.has_silent_seeds or not peer.has_synced for peer in state.peers)
    if state.seed_errors or awaits_peer:
        has_timed_out = state.uptime_s >= config.join_timeout
        return None if has_timed_out else Obstacle.NODE_MISSING
    could_still_be_found = state.uptime_s < config.seed_interval + HEARTBEAT_TRAVEL_S
    return Obstacle.JUST_STARTED if could_still_be_found else None


def _has_counts_to_fetch(state: JoinState) -> bool:
    if state.is_downloading:  # a slow link may be too busy for heartbeats
        return True
    # A peer that is itself still joining may have counts too, from its data file.
    return any(peer.has_joined or not peer.has_synced for peer in state.peers if peer.is_reachable)


def is_clock_outvoted(active_peers: list[Peer]) -> bool:
    """Return whether the clocks of most nodes, counting this one, disagree with ours."""
    disagreeing = sum(abs(peer.skew_s) > MAX_SKEW_S for peer in active_peers)
    nodes = len(active_peers) + 1
    return disagreeing > nodes / 2


def is_safe_to_stop(peers: list[Peer], own_vector: Vector, since: float) -> bool:
    """Return whether our counts are with every peer that we can reach, and with at least one.

    That one must have been alive at the monotonic time `since`. Acks outlive a crashed peer.
    """
    running = [peer for peer in peers if peer.was_pulled_since(since) or peer.heard_at >= since]
    has_a_copy = any(covers(peer.vector, own_vector) for peer in running)
    return has_a_copy and all(covers(p.vector, own_vector) for p in peers if p.is_reachable)
