"""A read-only view of the peers. PeerTable, in peers.py, keeps it up to date."""

import enum
from dataclasses import dataclass, field

from counter.cluster.rpc import Member
from counter.crdt.table import Vector
from counter.process.clock import Clock


class PeerState(str, enum.Enum):
    """See the diagram in peers.py. The values are those in GET /peers."""

    ACTIVE = "active"
    DEAD = "dead"
    LEFT = "left"


@dataclass(frozen=True)
class Peer:
    """What this node knew about another at one moment.

    Attributes:
        member: Its latest entry in the member list.
        heard_at: When it issued that entry, on our monotonic clock.
        state: Whether it is alive, as far as any node knows.
        has_responded: Whether it responded to our last heartbeat.
        has_joined: Whether it has caught up since it started.
        vector: The writes that it has acknowledged.
        skew_s: How far its clock is ahead of ours.
        synced_until: We have everything that it had at this time on its clock; None if never.
        pulled_at: When our last successful sync with it began, on our monotonic clock.
    """

    member: Member
    heard_at: float
    state: PeerState
    has_responded: bool = False
    has_joined: bool = False
    vector: Vector = field(default_factory=dict)
    skew_s: float = 0.0
    synced_until: float | None = None
    pulled_at: float | None = None

    @property
    def id(self) -> str:
        """Its id, which changes whenever it starts."""
        return self.member.id

    @property
    def address(self) -> str:
        """The HOST:PORT that it advertises."""
        return self.member.address

    @property
    def is_active(self) -> bool:
        """Whether it has shown a sign of life within --peer-timeout, to any node."""
        return self.state is PeerState.ACTIVE

    @property
    def is_reachable(self) -> bool:
        """Whether it is active, and this node can connect to it."""
        return self.is_active and self.has_responded

    @property
    def has_synced(self) -> bool:
        """Whether we have ever had everything that it had."""
        return self.synced_until is not None

    def was_pulled_since(self, moment: float) -> bool:
        """Return whether we have everything that it had at a time on our monotonic clock."""
        # With a coarse clock, a sync that shows the same time may have begun earlier.
        return self.pulled_at is not None and self.pulled_at > moment


class PeerView:
    """This node's own entry and its peers. Thread-safe. Each list is a snapshot, and takes no lock.

    Attributes:
        own: This node's entry.
        has_joined: Whether this node has caught up since it started; see readiness.py.
        has_full_copy: Whether this node has had everything that a joined peer had.
        is_clock_outvoted: Whether the clocks of most nodes disagree with ours.
        failed_syncs: How many of this node's syncs have failed, in spite of any retries.
    """

    def __init__(self, own: Member, clock: Clock) -> None:
        self.own = own
        self.has_joined = False
        self.has_full_copy = False
        self.is_clock_outvoted = False
        self.failed_syncs = 0
        self._clock = clock
        self._peers: dict[str, Peer] = {}  # by id; replaced as a whole, and never modified

    def get(self, peer_id: str) -> Peer | None:
        """Return the peer with this id, in any state."""
        return self._peers.get(peer_id)

    def known(self) -> list[Peer]:
        """Return the peers that are active or dead. Any of them may be counting."""
        return [peer for peer in self._peers.values() if peer.state is not PeerState.LEFT]

    def active(self) -> list[Peer]:
        """Return the peers that have shown a sign of life within --peer-timeout."""
        return [peer for peer in self._peers.values() if peer.is_active]

    def dead(self) -> list[Peer]:
        """Return the peers that have fallen silent without leaving."""
        return [peer for peer in self._peers.values() if peer.state is PeerState.DEAD]

    def reachable(self) -> list[Peer]:
        """Return the active peers that this node can connect to."""
        return [peer for peer in self._peers.values() if peer.is_reachable]

    def silent_s(self, peer: Peer) -> float:
        """Return the time since a peer's last sign of life, which may have come through others."""
        return self._clock.monotonic() - peer.heard_at

    def members(self) -> list[Member]:
        """Return the member list for a heartbeat. It includes those that left, to spread that."""
        peers = self._peers.values()
        return [peer.member._replace(silent_s=round(self.silent_s(peer), 3)) for peer in peers]
