"""A node's life: joining the cluster and leaving it. readiness.py has the rules."""

import logging
from typing import Protocol

from counter.cluster import readiness
from counter.cluster.membership import Peer, PeerView
from counter.cluster.readiness import Obstacle
from counter.cluster.seeds import Seeds
from counter.cluster.upkeep import Upkeep
from counter.config import Config
from counter.crdt.table import WriteId
from counter.errors import Reason, Rejected
from counter.process.threads import Runtime
from counter.store.store import Store

log = logging.getLogger("counter.node")

HOLD_S = 2.0  # this soon after the start, a request waits for the node to join
LEAVE_TIMEOUT_S = 1.0


class Discovery(Protocol):
    """What the package needs from Gossip. It never imports peers.py."""

    seeds: Seeds

    def start(self, port: int) -> None: ...
    def contact_seeds(self) -> None: ...
    def announce_joined(self) -> None: ...
    def leave(self, timeout_s: float) -> None: ...


class Replication(Protocol):
    """What the package needs from Replicator. It never imports replication.py."""

    is_downloading: bool

    def sync_now(self) -> None: ...
    def wait_for_acks(self, write_id: WriteId, wanted: int, timeout_s: float) -> int: ...
    def pull_from(self, peers: list[Peer], timeout_s: float) -> list[Peer]: ...


class Lifecycle:
    """Takes a node into the cluster and out of it, and says what it can do now. Thread-safe."""

    def __init__(
        self,
        config: Config,
        runtime: Runtime,
        store: Store,
        peers: PeerView,
        gossip: Discovery,
        replicator: Replication,
        upkeep: Upkeep,
    ) -> None:
        self.is_stopping = False
        self._config = config
        self._clock = runtime.clock
        self._progress = runtime.progress
        self._store = store
        self._peers = peers
        self._gossip = gossip
        self._seeds = gossip.seeds
        self._replicator = replicator
        self._upkeep = upkeep
        self._started_at = self._clock.monotonic()

    def start(self, port: int) -> None:
        """Announce this node. Call this once its port is open, and before its threads start."""
        self._started_at = self._clock.monotonic()
        self._gossip.start(port)

    @property
    def uptime_s(self) -> float:
        """The time since start()."""
        return self._clock.monotonic() - self._started_at

    # Joining

    def join(self) -> None:
        """Wait until nothing stands in the way, and then become ready. Runs in its own thread."""

        def is_over() -> bool:
            return self.is_stopping or self._find_obstacle() is None

        while not self._progress.wait_until(is_over, self._config.join_timeout + HOLD_S):
            log.warning("not ready: reason=%s", self._describe_obstacle())
        if not self.is_stopping:
            self.become_ready()

    def _find_obstacle(self) -> Obstacle | None:
        return readiness.find_obstacle(
            self._config,
            self._peers,
            self._seeds,
            is_downloading=self._replicator.is_downloading,
            uptime_s=self.uptime_s,
        )

    def _describe_obstacle(self) -> str:
        reasons = ["this node is still joining"]
        if obstacle := self._find_obstacle():
            reasons.append(obstacle.value)
        reasons += [f"{address}: {error}" for address, error in self._seeds.silent().items()]
        return "; ".join(reasons)

    def become_ready(self) -> None:
        """Record that this node has joined, and tell its peers."""
        if not self._peers.has_full_copy:
            unsynced = {peer.address for peer in self._peers.known() if not peer.has_synced}
            for address in sorted({*self._seeds.silent(), *unsynced}):
                log.warning("continuing without a peer: addr=%s", address)
        self._upkeep.expire()  # a data file may be full of old windows
        log.info("ready: peers=%d", len(self._peers.active()))
        self._gossip.announce_joined()
        self._progress.notify()

    # What a request may require

    def is_joining(self) -> bool:
        """Return whether this node may lack counts. Just after the start, wait to see."""
        if not self._peers.has_joined:
            self._progress.wait_until(lambda: self._peers.has_joined, HOLD_S - self.uptime_s)
        return not self._peers.has_joined

    def require_joined(self) -> None:
        """Raise Rejected if a request that depends on the counts has to go elsewhere."""
        if self.is_joining():
            raise Rejected(Reason.NOT_READY, "this node is still catching up; try another one")

    def require_clock(self) -> None:
        """Raise Rejected if a request that depends on the time has to go elsewhere."""
        if self._peers.is_clock_outvoted:
            raise Rejected(Reason.TIME_UNKNOWN, "this node's clock differs from most others")

    def require_ready(self) -> None:
        """Raise Rejected, with the reasons, unless this node can serve every request now."""
        if self.is_stopping:
            raise Rejected(Reason.STOPPING, "this node is shutting down")
        if not self._peers.has_joined:
            raise Rejected(Reason.NOT_READY, self._describe_obstacle())
        self.require_clock()

    # Leaving

    def drain(self) -> None:
        """Stop counting, get everything to the peers, and leave the cluster."""
        self.is_stopping = True
        self._store.ownership.close()
        successors = [peer for peer in self._peers.reachable() if peer.has_joined]
        if successors:
            self._store.ownership.hand_off_all(successors[0].id)
        self._wait_for_peers_to_catch_up()
        self._gossip.leave(LEAVE_TIMEOUT_S)

    def _wait_for_peers_to_catch_up(self) -> None:
        vector, started_at = self._store.vector(), self._clock.monotonic()

        def is_done() -> bool:
            peers = self._peers.known()
            if not peers:  # a seed may be about to start, and have no other source
                return bool(self._config.data) or not self._seeds.silent()
            return readiness.is_safe_to_stop(peers, vector, started_at)

        self._gossip.contact_seeds()
        self._replicator.sync_now()
        is_safe = not vector or self._progress.wait_until(is_done, self._config.drain_timeout)
        if not is_safe and not self._config.data:
            vectors = [peer.vector for peer in self._peers.known()] or [{}]
            lost = min(map(self._store.ownership.estimate_unconfirmed, vectors))
            log.warning("stopping before the peers have confirmed all counts: increments=%d", lost)
