"""A node's life: when it may call itself ready, which requests it may serve, and when it may stop.

A rolling restart relies on this. If a node were ready while it is empty, the next one to be
stopped could be the last that has the counts.
"""

import enum
import logging
from dataclasses import dataclass
from typing import Protocol

from counter.cluster.membership import Peer, PeerView, Seeds
from counter.cluster.upkeep import Upkeep
from counter.config import Config
from counter.crdt.table import Vector, WriteId, covers, estimate_lag
from counter.errors import PeerRefused, Reason, Rejected
from counter.process.system import Clock
from counter.process.threads import Progress
from counter.store.store import Store

log = logging.getLogger("counter.node")

HOLD_S = 2.0  # this soon after the start, a request waits for the node to join
SPARE_WAIT_S = 1.5  # for a spare replica; below HOLD_S, so a frozen peer fails no request
HEARTBEAT_TRAVEL_S = 0.35  # for a heartbeat to arrive, once it is due
LEAVE_TIMEOUT_S = 1.0


class Obstacle(str, enum.Enum):
    """Why a node has not joined yet. GET /readyz shows the value."""

    CATCHING_UP = "it is fetching the counts from a peer"
    REFUSED = "a seed refuses it"
    NO_RESPONSE = "a seed or a former peer has not responded"
    MAY_BE_A_SEED = "it is waiting to see if it is another node's seed"


class Discovery(Protocol):
    """What the package needs from Gossip. It never imports peers.py."""

    def contact_seeds(self) -> None: ...
    def announce_joined(self) -> None: ...
    def leave(self, timeout_s: float) -> None: ...


class Replication(Protocol):
    """What the package needs from Replicator. It never imports replication.py."""

    failed_syncs: int

    def push_soon(self) -> None: ...
    def sync_with(self, peers: list[Peer]) -> None: ...
    def is_downloading_from(self, peer: Peer) -> bool: ...
    def wait_for_acks(self, write_id: WriteId, wanted: int, timeout_s: float) -> int: ...
    def pull_from(self, peers: list[Peer], timeout_s: float) -> list[Peer]: ...


@dataclass
class Lifecycle:
    """Takes a node into the cluster and out of it, and says what it can do now. Thread-safe."""

    config: Config
    store: Store
    peers: PeerView
    seeds: Seeds
    gossip: Discovery
    replicator: Replication
    upkeep: Upkeep
    clock: Clock
    progress: Progress

    def __post_init__(self) -> None:
        self.is_stopping = False
        self._started_at = self._waiting_since = self.clock.monotonic()

    @property
    def uptime_s(self) -> float:
        """The time since this node was built, which is after it has loaded its data file."""
        return self.clock.monotonic() - self._started_at

    # Joining

    def join(self) -> None:
        """Wait until nothing stands in the way, and then become ready. Runs in its own thread."""

        def is_over() -> bool:
            return self.is_stopping or self._find_obstacle() is None

        while not self.progress.wait_until(is_over, self.config.join_timeout + HOLD_S):
            log.warning("not ready: reason=%s", self._describe_obstacle())
        if not self.is_stopping:
            self.become_ready()

    def _find_obstacle(self) -> Obstacle | None:
        """Return why this node may still lack counts. The first line that applies decides.

        What it has seen                                 It waits
        1. all the counts of a fully caught-up peer      briefly, for spare replicas and clocks
        2. a peer with counts that it has yet to fetch   for as long as that takes
        3. a seed with another secret or other settings  until that changes
        4. nothing from a peer, a seed or a peer's seed  for --join-timeout, which case 2 restarts
        5. none of these, so the cluster may be new      for one round of other nodes' seeds
        """
        seed_errors = self.seeds.missing().values()  # read first: a seed that responds joins peers
        peers, waited_s = self.peers.known(), self.clock.monotonic() - self._waiting_since
        if self.peers.has_full_copy:  # 1.
            not_failed = [peer for peer in self.peers.active() if peer.has_responded is not False]
            have_met_all = all(peer.has_synced and peer.has_responded for peer in not_failed)
            return None if have_met_all or waited_s > SPARE_WAIT_S else Obstacle.CATCHING_UP
        caught_up = [peer for peer in peers if peer.has_joined and not peer.member.missing_seeds]
        # A peer that is itself still joining may have counts too, from its data file.
        sources = caught_up + [peer for peer in peers if not peer.has_synced]
        if any(peer.is_reachable or self.replicator.is_downloading_from(peer) for peer in sources):
            self._waiting_since = self.clock.monotonic()  # 2.
            return Obstacle.CATCHING_UP
        if any(isinstance(error, PeerRefused) for error in seed_errors):  # 3.
            return Obstacle.REFUSED
        awaited = sources + [p for p in peers if p.member.missing_seeds or not p.is_reachable]
        if seed_errors or awaited:  # 4.
            return Obstacle.NO_RESPONSE if waited_s < self.config.join_timeout else None
        could_still_be_found = self.uptime_s < self.config.seed_interval + HEARTBEAT_TRAVEL_S
        return Obstacle.MAY_BE_A_SEED if could_still_be_found else None  # 5.

    def _describe_obstacle(self) -> str:
        reasons = ["this node is still joining"]
        if obstacle := self._find_obstacle():
            reasons.append(obstacle.value)
        reasons += [f"{address}: {error}" for address, error in self.seeds.missing().items()]
        return "; ".join(reasons)

    def become_ready(self) -> None:
        """Record that this node has joined, and tell its peers."""
        if not self.peers.has_full_copy:
            unsynced = {peer.address for peer in self.peers.known() if not peer.has_synced}
            for address in sorted({*self.seeds.missing(), *unsynced}):
                log.warning("continuing without a peer: addr=%s", address)
        self.upkeep.expire()  # a data file may be full of old windows
        log.info("ready: peers=%d", len(self.peers.active()))
        self.gossip.announce_joined()
        self.progress.notify()

    # What a request may require

    def is_joining(self) -> bool:
        """Return whether this node may lack counts. Block first, until HOLD_S after its start."""
        if not self.peers.has_joined:
            self.progress.wait_until(lambda: self.peers.has_joined, HOLD_S - self.uptime_s)
        return not self.peers.has_joined

    def require_joined(self) -> None:
        """Raise Rejected if a request that depends on the counts has to go elsewhere."""
        if self.is_joining():
            raise Rejected(Reason.NOT_READY, "this node is still catching up; try another one")

    def can_serve_anything(self) -> bool:
        """Return whether this node has caught up and trusts its clock, as is usual."""
        return self.peers.has_joined and not self.peers.is_clock_outvoted

    def require_writable(self, *, needs_counts: bool, needs_clock: bool) -> None:
        """Raise Rejected if a write has to go elsewhere.

        A node that is cut off counts on its own. One that is catching up may be about to inherit a
        replica, and should not begin another; see crdt/ownership.py.
        """
        if self.is_joining() and (needs_counts or self._find_obstacle() is Obstacle.CATCHING_UP):
            self.require_joined()
        if needs_clock:
            self.require_clock()

    def require_clock(self) -> None:
        """Raise Rejected if a request that depends on the time has to go elsewhere."""
        if self.peers.is_clock_outvoted:
            raise Rejected(Reason.TIME_UNKNOWN, "this node's clock differs from most others")

    def require_ready(self) -> None:
        """Raise Rejected, with the reasons, unless this node can serve every request now."""
        if self.is_stopping:
            raise Rejected(Reason.STOPPING, "this node is shutting down")
        if not self.peers.has_joined:
            raise Rejected(Reason.NOT_READY, self._describe_obstacle())
        self.require_clock()

    def require_writes(self, ids: list[WriteId], deadline: float) -> None:
        """Wait until this node has applied some writes. At a monotonic time, raise Rejected."""

        def find_missing() -> list[WriteId]:
            return [write_id for write_id in ids if not write_id.is_in(self.store.vector())]

        timeout_s = deadline - self.clock.monotonic()
        self.progress.wait_until(lambda: self.is_stopping or not find_missing(), timeout_s)
        if missing := find_missing():
            reason = Reason.STOPPING if self.is_stopping else Reason.NOT_ARRIVED
            raise Rejected(reason, f"increment {missing[0]} has not arrived in time")

    def require_fresh(self, deadline: float, *, skip_dead: bool) -> int:
        """Fetch what the peers have, and return how many nodes that covers. Raises Rejected."""
        self.require_joined()
        ids_before = {peer.id for peer in self.peers.known()}
        peers = self.peers.active() if skip_dead else self.peers.known()
        absent = [peer.address for peer in peers if not peer.is_active]
        has_met_nobody = not ids_before and not self.peers.has_full_copy
        if has_met_nobody and not skip_dead:
            absent = list(self.seeds.missing())
        if absent:
            detail = f"{', '.join(absent)} may be counting out of reach; fresh=active skips them"
            raise Rejected(Reason.PEERS_DEAD, detail)
        if late := self.replicator.pull_from(peers, deadline - self.clock.monotonic()):
            addresses = ", ".join(peer.address for peer in late)
            detail = f"{len(late)} of {len(peers)} peers did not respond in time: {addresses}"
            raise Rejected(Reason.PEERS_LATE, detail)
        if {peer.id for peer in self.peers.known()} != ids_before:  # a node came or went
            return self.require_fresh(deadline, skip_dead=skip_dead)
        return 1 + len(peers)

    # Leaving

    def drain(self) -> None:
        """Stop counting, get everything to the peers, and leave the cluster."""
        self.is_stopping = True
        successors = (p.id for p in self.peers.reachable() if p.has_joined and not p.is_stopping)
        self.store.ownership.close(next(successors, None))
        vector = self.store.vector()
        is_confirmed = not vector or self._wait_for_peers_to_have(vector)
        staying = [peer.vector for peer in self.peers.known() if not peer.is_stopping]
        if not is_confirmed:
            lag = min(estimate_lag(each, target=vector) for each in staying or [{}])
            log.warning("stopping before the peers have confirmed all counts: increments=%d", lag)
        is_safe_elsewhere = is_confirmed and staying
        if is_safe_elsewhere or not self.config.data:  # or else seem dead, so peers await our file
            self.gossip.leave(LEAVE_TIMEOUT_S)

    def _wait_for_peers_to_have(self, vector: Vector) -> bool:
        began = self.clock.monotonic()

        def is_done() -> bool:
            """Return whether our counts are with every reachable peer, and with one that stays."""
            peers = self.peers.known()
            caught_up = [peer for peer in peers if covers(peer.vector, vector)]
            if staying := [peer for peer in peers if not peer.is_stopping]:
                holders = [peer for peer in staying if peer in caught_up and peer.has_synced]
                has_a_copy = any(peer.was_alive_since(began) for peer in holders)
            else:  # only a file can keep the counts for a node that starts later
                never_had_peers = not self.config.peers and not self.peers.members()
                has_a_copy = never_had_peers or bool(self.config.data)
            return has_a_copy and all(peer in caught_up for peer in peers if peer.is_reachable)

        self.gossip.contact_seeds()
        self.replicator.sync_with(self.peers.reachable())
        return self.progress.wait_until(is_done, self.config.drain_timeout)
