"""What this node knows about its peers. peers.py has the rules that change it.

A *member* is any node of the cluster, and `Member` is its entry in the list that nodes gossip.
A *peer* is a member other than this node, and `Peer` adds our own observations to its entry.
"""

import contextlib
import enum
import logging
import threading
from collections.abc import Iterator
from dataclasses import dataclass, replace

from counter.rpc.client import Target
from counter.rpc.messages import Member
from counter.threads.timing import Clock

log = logging.getLogger("counter.peers")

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


class PeerTable:
    """This node's own entry and its peers. Thread-safe, and sends no messages.

    Attributes:
        own: This node's entry in the member list.
        peer_timeout_s: How long a peer may be silent before it is dead.
    """

    def __init__(self, own: Member, peer_timeout_s: float, monotonic: Clock) -> None:
        self.peer_timeout_s = peer_timeout_s
        self._monotonic = monotonic
        # Guards changes to the attributes below. They are replaced, never modified in place, so
        # readers need no lock.
        self._lock = threading.Lock()
        self.own = own
        self._peers: dict[str, Peer] = {}

    # Reading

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

    # Changing

    @contextlib.contextmanager
    def editing(self) -> Iterator[dict[str, Peer]]:
        """Hold the lock, and yield the peers by id for the caller to change.

        Readers see all of the changes at once when the block ends, and changes of state are
        logged.
        """
        with self._lock:
            before, after = self._peers, self._peers.copy()
            yield after
            self._peers = after
        for peer in after.values():
            _log_change(before.get(peer.id), peer)

    def new_peer(self, member: Member, now: float, previous: Peer | None = None) -> Peer:
        """Return the Peer for an entry that arrives at `now`, keeping what we have observed."""
        if member.has_left:
            state = PeerState.LEFT
        elif member.silent_s >= self.peer_timeout_s:
            state = PeerState.DEAD
        else:
            state = PeerState.ACTIVE
        heard_at = now - member.silent_s
        peer = Peer(member, state, heard_at, remove_at=heard_at + REMOVE_AFTER_S)
        if previous is None:
            return peer
        return replace(
            peer, has_failed=previous.has_failed, working_address=previous.working_address
        )

    def forget(self, peer_id: str) -> bool:
        """Treat a dead peer as if it had left. Return False if no dead peer has this id."""
        with self.editing() as peers:
            peer = peers.get(peer_id)
            if peer is None or peer.state is not PeerState.DEAD:
                return False
            peers[peer.id] = peer.as_left()
            return True

    def raise_beat(self, address: str, *, is_seeking: bool) -> Member:
        """Issue this node's next entry. It adopts `address` if it does not know its own yet."""
        with self._lock:
            own = self.own
            address = own.address or address
            self.own = replace(own, address=address, beat=own.beat + 1, is_seeking=is_seeking)
            return self.own

    def leave(self) -> None:
        """Mark this node as left in all further heartbeats."""
        with self._lock:
            self.own = replace(self.own, has_left=True)


def _log_change(old: Peer | None, new: Peer) -> None:
    if old is None and not new.is_active:
        return  # it came and went before our time
    if old is None or old.state is not new.state:
        event = "joined" if new.is_active else new.state.value
        log.info("peer %s: addr=%s id=%s", event, new.address, new.id)
