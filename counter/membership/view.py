"""What this node knows about its peers. Only PeerTable in peers.py changes it.

A *member* is any node of the cluster, and `Member` is its entry in the list that nodes gossip.
A *peer* is a member other than this node, and `Peer` adds our own observations to its entry.
"""

import enum
from dataclasses import dataclass, replace

from counter.rpc.client import Target
from counter.rpc.messages import Member
from counter.threads.timing import Clock

REMOVE_AFTER_S = 86_400


class PeerState(enum.Enum):
    """What this node believes about a peer; see the diagram in peers.py."""

    ACTIVE = "active"
    DEAD = "dead"
    LEFT = "left"


@dataclass(frozen=True, slots=True)
class Peer:
    """What this node knows about one peer. Times are on our monotonic clock.

    Attributes:
        member: Its latest entry in the member list.
        heard_at: When it issued that entry.
        remove_at: When to remove it from the table, unless a newer entry arrives.
        has_failed: Whether our last heartbeat to it failed. Behind NAT, it can still be active.
        working_address: Where it has responded: its own address or, if that fails, a seed's.
    """

    member: Member
    state: PeerState
    heard_at: float
    remove_at: float
    has_failed: bool = False
    working_address: str = ""

    @property
    def id(self) -> str:
        """The peer's node id."""
        return self.member.id

    @property
    def address(self) -> str:
        """The address that the peer advertises."""
        return self.member.address

    @property
    def target(self) -> Target:
        """Where to send requests."""
        return Target(self.id, self.working_address or self.address)

    @property
    def is_active(self) -> bool:
        """Whether the peer is running."""
        return self.state is PeerState.ACTIVE

    @property
    def is_reachable(self) -> bool:
        """Whether the peer is running, and this node can connect to it."""
        return self.state is PeerState.ACTIVE and not self.has_failed

    def as_left(self) -> "Peer":
        """Return a copy that has left. Gossip then tells the other nodes."""
        return replace(self, member=replace(self.member, has_left=True), state=PeerState.LEFT)


class PeerView:
    """The reading half of PeerTable, which is all that other components need. Thread-safe.

    The table replaces its attributes rather than modifying them, so reading takes no lock.

    Attributes:
        own: This node's entry in the member list.
    """

    def __init__(self, own: Member, monotonic: Clock) -> None:
        self.own = own
        self._peers: dict[str, Peer] = {}  # keyed by node id
        self._monotonic = monotonic

    def get(self, peer_id: str) -> Peer | None:
        """Return the peer with this id, whatever its state, or None."""
        return self._peers.get(peer_id)

    def known(self) -> list[Peer]:
        """Return the active and the dead peers."""
        return [peer for peer in self._peers.values() if peer.state is not PeerState.LEFT]

    def active(self) -> list[Peer]:
        """Return the peers that are running."""
        return [peer for peer in self._peers.values() if peer.is_active]

    def dead(self) -> list[Peer]:
        """Return the peers that have been silent for --peer-timeout."""
        return [peer for peer in self._peers.values() if peer.state is PeerState.DEAD]

    def reachable(self) -> list[Peer]:
        """Return the active peers that this node can connect to."""
        return [peer for peer in self._peers.values() if peer.is_reachable]

    def reachable_targets(self) -> list[Target]:
        """Return the id and address of each reachable peer."""
        return [peer.target for peer in self.reachable()]

    def unreachable(self) -> list[Peer]:
        """Return the active peers to which our last heartbeat failed."""
        return [peer for peer in self.active() if peer.has_failed]

    def members(self) -> list[Member]:
        """Return the entries of all peers, including those that have left."""
        peers = self._peers.values()  # before the time, so that no entry is from the future
        now = self._monotonic()
        return [replace(peer.member, silent_s=round(now - peer.heard_at, 2)) for peer in peers]
