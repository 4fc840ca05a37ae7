"""The table of peers, which the heartbeats in peers.py keep up to date.

Each entry in a member list has a *beat*, a number that only its member raises. If B's list has A
at beat 8 and C's has it at 7, then C knows that A is alive, even without hearing from A itself.

                 no new beat for --peer-timeout
        ACTIVE  -------------------------------->  DEAD     It is still probed, so that
           |    <--------------------------------    |      partitions heal.
           |               a new beat                |
           +----------------> LEFT <-----------------+      It shut down, another node took its
                                                            address, or an operator forgot it.

A peer is removed from the list seven days after its last beat, or one day after it has left.
"""

import copy
import enum
import logging
import threading
from collections.abc import Iterable
from dataclasses import dataclass, field

from counter.cluster.rpc import Member, Message
from counter.crdt.table import Vector, covers
from counter.process.clock import Clock

log = logging.getLogger("counter.peers")

KEEP_DEAD_S = 7 * 86_400
KEEP_LEFT_S = 86_400  # long enough for the news to spread
WARN_OF_SKEW_S = 10.0


class PeerState(str, enum.Enum):
    """See the diagram at the top. The values are those in GET /peers."""

    ACTIVE = "active"
    DEAD = "dead"
    LEFT = "left"


@dataclass(eq=False)
class Peer:
    """What this node knows about another. Only PeerTable changes it, under its lock.

    Attributes:
        member: Its latest entry.
        heard_at: When it issued that entry, on our monotonic clock.
        state: Whether it is alive, as far as any node knows.
        is_reachable: Whether it responded to our last heartbeat.
        has_joined: Whether it has caught up since it started.
        vector: What it has. Each of its messages acknowledges all of that.
        skew_s: How far its clock is ahead of ours.
        synced_until: We have everything that it had at this time on its clock; None if never.
        pulled_at: When our last successful sync with it began, on our monotonic clock.
    """

    member: Member
    heard_at: float
    state: PeerState
    is_reachable: bool = False
    has_joined: bool = False
    vector: Vector = field(default_factory=dict)
    skew_s: float = 0.0
    synced_until: float | None = None
    pulled_at: float | None = None

    @property
    def is_active(self) -> bool:
        """Whether it has shown a sign of life within --peer-timeout, to any node."""
        return self.state is PeerState.ACTIVE

    @property
    def is_in_touch(self) -> bool:
        """Whether it is active, and this node can connect to it."""
        return self.is_active and self.is_reachable

    @property
    def has_synced(self) -> bool:
        """Whether we have ever had everything that it had."""
        return self.synced_until is not None

    def was_pulled_since(self, moment: float) -> bool:
        """Return whether we have everything that it had at a time on our monotonic clock."""
        return self.pulled_at is not None and self.pulled_at >= moment


class PeerTable:
    """This node's own entry and its peers. Thread-safe, and does no I/O.

    Attributes:
        own: This node's entry.
        has_joined: Whether this node has caught up; see Node.join().
        has_full_copy: Whether this node has had everything that a joined peer had.
    """

    def __init__(self, own: Member, timeout_s: float, clock: Clock) -> None:
        self.own = own
        self.has_joined = False
        self.has_full_copy = False
        self._timeout_s = timeout_s
        self._clock = clock
        self._lock = threading.RLock()
        self._peers: dict[str, Peer] = {}

    # Looking peers up

    def get(self, peer_id: str) -> Peer | None:
        """Return the peer with this id, in any state."""
        with self._lock:
            return self._peers.get(peer_id)

    def known(self) -> list[Peer]:
        """Return the peers that are active or dead. Any of them may be counting."""
        with self._lock:
            return [peer for peer in self._peers.values() if peer.state is not PeerState.LEFT]

    def snapshot(self) -> list[Peer]:
        """Return copies of the known peers, as of one moment."""
        with self._lock:
            return [copy.copy(peer) for peer in self.known()]

    def active(self) -> list[Peer]:
        """Return the peers that have shown a sign of life within --peer-timeout."""
        return [peer for peer in self.known() if peer.is_active]

    def dead(self) -> list[Peer]:
        """Return the peers that have fallen silent without leaving."""
        return [peer for peer in self.known() if peer.state is PeerState.DEAD]

    def reachable(self) -> list[Peer]:
        """Return the active peers that this node can connect to."""
        return [peer for peer in self.known() if peer.is_in_touch]

    def in_doubt(self) -> list[Peer]:
        """Return the active peers that are unreachable, or halfway to being dropped."""
        halfway_s = self._timeout_s / 2
        return [p for p in self.active() if not p.is_reachable or self.silent_s(p) > halfway_s]

    def silent_s(self, peer: Peer) -> float:
        """Return the time since a peer's last sign of life, which may have come through others."""
        return self._clock.monotonic() - peer.heard_at

    def members(self) -> list[Member]:
        """Return the member list for a heartbeat. It includes those that left, to spread that."""
        with self._lock:
            peers = self._peers.values()
            return [peer.member._replace(silent_s=round(self.silent_s(peer), 3)) for peer in peers]

    # Changing the member list

    def merge(self, members: Iterable[Member]) -> list[Peer]:
        """Keep the newer entry of each member, and return the peers that have become active."""
        with self._lock:
            were_active = set(self.active())
            for member in members:
                is_outdated = member.silent_s >= _retention_s(member)  # others have removed it
                if member.id != self.own.id and not is_outdated:
                    self._merge_entry(member)
            return [peer for peer in self.active() if peer not in were_active]

    def _merge_entry(self, member: Member) -> None:
        heard_at = self._clock.monotonic() - member.silent_s
        peer = self._peers.get(member.id)
        if peer is None:  # it starts in a state that is no news, unless it turns out to be active
            state = PeerState.LEFT if member.has_left else PeerState.DEAD
            peer = self._peers[member.id] = Peer(member, heard_at, state)
        elif member.is_newer_than(peer.member):
            peer.member, peer.heard_at = member, heard_at
        self._update_state(peer)

    def drop_silent_peers(self) -> None:
        """Declare silent peers dead, and remove those that have been kept for long enough."""
        with self._lock:
            for peer in list(self._peers.values()):
                self._update_state(peer)
                if self.silent_s(peer) >= _retention_s(peer.member):
                    del self._peers[peer.member.id]

    def _update_state(self, peer: Peer) -> None:
        if peer.member.has_left:
            state = PeerState.LEFT
        elif self.silent_s(peer) >= self._timeout_s:
            state = PeerState.DEAD
        else:
            state = PeerState.ACTIVE
        if state is not peer.state:
            log.info("peer %s: addr=%s id=%s", state.value, peer.member.address, peer.member.id)
            peer.state = state

    def forget(self, peer: Peer) -> None:
        """Treat a peer as if it had just left. If it is alive, its next beat undoes this."""
        self.merge([peer.member._replace(has_left=True, silent_s=0.0)])

    def raise_beat(self, address: str) -> Member:
        """Issue this node's next entry."""
        with self._lock:
            self.own = self.own._replace(beat=self.own.beat + 1, address=address)
            return self.own

    def leave(self) -> None:
        """Have this node's entries say from now on that it has left."""
        with self._lock:
            self.own = self.own._replace(has_left=True)

    # Recording what messages show

    def record_response(self, address: str, responder_id: str, sent_at: float) -> None:
        """Record who responded to the heartbeat that we sent to an address at a monotonic time.

        A node gets a new id whenever it starts. So any other peer with this address has been
        replaced, unless it has shown a sign of life since then.
        """
        with self._lock:
            for peer in self._at(address):
                peer.is_reachable = peer.member.id == responder_id
                if not peer.is_reachable and peer.heard_at < sent_at:
                    self.forget(peer)

    def record_failure(self, address: str) -> None:
        """Record that nobody responded to a heartbeat."""
        with self._lock:
            for peer in self._at(address):
                peer.is_reachable = False

    def record_status(self, message: Message, own_vector: Vector) -> None:
        """Record what any message says about its sender."""
        with self._lock:
            if peer := self._peers.get(message.sender.id):
                peer.has_joined |= message.has_joined
                if covers(message.vector, peer.vector):  # or else the message was overtaken
                    peer.vector = message.vector
                if covers(own_vector, message.vector):
                    peer.synced_until = message.time
                    self.has_full_copy |= message.has_joined

    def record_clock(self, heartbeat: Message) -> None:
        """Compare the sender's clock with ours. Other messages may have been slow to arrive."""
        with self._lock:
            if peer := self._peers.get(heartbeat.sender.id):
                skew_s = heartbeat.time - self._clock.time()
                was_in_step = abs(peer.skew_s) <= WARN_OF_SKEW_S
                if was_in_step and abs(skew_s) > WARN_OF_SKEW_S:
                    log.warning("clock skew: addr=%s ahead_s=%.0f", peer.member.address, skew_s)
                peer.skew_s = skew_s

    def record_pull(self, peer: Peer, started_at: float) -> None:
        """Record that we have everything that a peer had at a monotonic time."""
        with self._lock:
            peer.pulled_at = started_at

    def _at(self, address: str) -> list[Peer]:
        return [peer for peer in self.known() if peer.member.address == address]


def _retention_s(member: Member) -> float:
    return KEEP_LEFT_S if member.has_left else KEEP_DEAD_S
