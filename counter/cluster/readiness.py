"""When a node may call itself ready, and when it may stop. These functions change nothing.

A rolling restart relies on both. If a node were ready while it is empty, the next one to be
stopped could be the last that has the counts.
"""

import enum

from counter.cluster.guarded_time import MAX_SKEW_S
from counter.cluster.membership import Peer, PeerView
from counter.cluster.seeds import Seeds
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


def find_obstacle(
    config: Config, view: PeerView, seeds: Seeds, *, is_downloading: bool, uptime_s: float
) -> Obstacle | None:
    """Return why a node may still lack counts. The first line that applies decides.

    What it has seen                                 It waits
    all the counts of a peer that has joined         no longer
    a peer with counts that it has yet to fetch      for as long as that takes
    a seed with another secret or other settings     until that changes
    nothing from a peer, a seed or a peer's seed     until --join-timeout
    none of these, so the cluster may be new         for one round of other nodes' seeds
    """
    seed_errors = seeds.silent().values()  # first, because a seed that responds becomes a peer
    peers = view.known()
    if view.has_full_copy:
        return None
    # A peer that is itself still joining may have counts too, from its data file.
    sources = [peer for peer in peers if peer.has_joined or not peer.has_synced]
    if is_downloading or any(peer.is_reachable for peer in sources):
        return Obstacle.CATCHING_UP
    if any(isinstance(error, PeerRefused) for error in seed_errors):
        return Obstacle.REFUSED
    if seed_errors or any(peer.member.has_silent_seeds or not peer.has_synced for peer in peers):
        has_timed_out = uptime_s >= config.join_timeout
        return None if has_timed_out else Obstacle.NODE_MISSING
    could_still_be_found = uptime_s < config.seed_interval + HEARTBEAT_TRAVEL_S
    return Obstacle.JUST_STARTED if could_still_be_found else None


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
    reachable = [peer for peer in peers if peer.is_reachable]
    return has_a_copy and all(covers(peer.vector, own_vector) for peer in reachable)
