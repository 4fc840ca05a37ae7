"""What a node knows about its peers and its seeds. peers.py keeps it up to date."""

import enum
import math
import threading
from collections.abc import Iterable
from dataclasses import dataclass, field

from counter.cluster.rpc import Member
from counter.crdt.table import Vector
from counter.errors import PeerError, PeerRefused
from counter.process.system import Clock

RESTART_S = 3600.0  # for this long after it has left, a member may only be restarting
NO_RESPONSE = PeerError("no response")

Outcomes = dict[str, Exception | None]  # by address: the latest error, or None after a response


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
        has_responded: Whether it responded to our last heartbeat; None until one has ended.
        first_response_at, last_response_at: When it responded to our heartbeats; see voters().
        has_joined: Whether it has caught up since it started.
        is_stopping: Whether it has begun to shut down, and so passes on no further writes.
        vector: The writes that it has acknowledged.
        skew_s: How far its clock is ahead of ours.
        clock_offset: Its Unix time minus our monotonic time; None until it has told us.
        has_synced: Whether, at some moment, we have had all the writes that it had.
        pulled_at: When our last successful sync with it began, on our monotonic clock.
    """

    member: Member
    heard_at: float
    state: PeerState
    has_responded: bool | None = None
    first_response_at: float = 0.0
    last_response_at: float = -math.inf
    has_joined: bool = False
    is_stopping: bool = False
    vector: Vector = field(default_factory=dict)
    skew_s: float = 0.0
    clock_offset: float | None = None
    has_synced: bool = False
    pulled_at: float = -math.inf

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
        return self.is_active and self.has_responded is True

    def was_alive_since(self, moment: float) -> bool:
        """Return whether it has run since a monotonic time. If not, it may have crashed."""
        return self.pulled_at > moment or self.heard_at >= moment


class PeerView:
    """This node's own entry and its peers. Thread-safe. Each list is a snapshot, and takes no lock.

    Attributes:
        own: This node's entry.
        has_joined: Whether this node has a full copy, or has given up waiting; see lifecycle.py.
        has_full_copy: Whether this node has synced with a peer that had the cluster's counts.
        is_clock_outvoted: Whether the clocks of most nodes disagree with ours.
    """

    def __init__(self, own: Member, clock: Clock) -> None:
        self.own = own
        self.has_joined = False
        self.has_full_copy = False
        self.is_clock_outvoted = False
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

    def voters(self) -> list[Peer]:
        """Return the peers that count towards a majority, with each machine only once.

        If B crashes and returns as B2, we know both ids. But B has not responded since we first
        met B2. So the voters are the peers that have responded since we met the newest one.
        """
        newest_met_at = max((peer.first_response_at for peer in self._peers.values()), default=0)
        return [peer for peer in self.known() if peer.last_response_at >= newest_met_at]

    def outnumber(self, nodes: int) -> bool:
        """Return whether this node and its voters together outnumber a given number of nodes."""
        return 1 + len(self.voters()) > nodes

    def known_or_restarting(self) -> list[Peer]:
        """Return the known peers, and those that have left but may only be restarting."""
        peers = self._peers.values()  # one snapshot, or we could miss a peer that is returning
        known = [peer for peer in peers if peer.state is not PeerState.LEFT]
        addresses_in_use = {self.own.address, *(peer.address for peer in known)}
        left = [peer for peer in peers if peer.address not in addresses_in_use]
        if any(peer.is_reachable for peer in known):  # if none is, we might not see them return
            left = [peer for peer in left if self.silent_s(peer) < RESTART_S]
        return known + left

    def read_clocks(self, peers: list[Peer]) -> list[float]:
        """Return what some peers' clocks must show by now, for those that have ever told us."""
        now = self._clock.monotonic()
        return [peer.clock_offset + now for peer in peers if peer.clock_offset is not None]

    def silent_s(self, peer: Peer) -> float:
        """Return the time since a peer's last sign of life, which may have come through others."""
        return self._clock.monotonic() - peer.heard_at

    def members(self) -> list[Member]:
        """Return the member list for a heartbeat. It includes those that left, to spread that."""
        peers = self._peers.values()
        return [peer.member._replace(silent_s=round(self.silent_s(peer), 3)) for peer in peers]


class Seeds:
    """The addresses that each seed stands for, and what came of contacting them. Thread-safe.

    A seed that has never responded is *missing*. The rest of the cluster may be behind it, so
    until a node outnumbers its missing seeds, it writes no cutoffs and joining peers wait for it.
    """

    def __init__(self, names: Iterable[str]) -> None:
        self._lock = threading.Lock()  # guards `_outcomes`
        # Until a seed's name has been resolved, it stands for itself.
        self._outcomes: dict[str, Outcomes] = {name: {name: NO_RESPONSE} for name in names}

    def set_addresses(self, name: str, addresses: Iterable[str]) -> None:
        """Record what DNS has returned for a seed."""
        with self._lock:
            old = self._outcomes[name]
            self._outcomes[name] = {address: old.get(address, NO_RESPONSE) for address in addresses}

    def record_outcome(self, address: str, error: Exception | None) -> None:
        """Record how contacting an address went, if it is a seed's. Its first response is final."""
        with self._lock:
            for outcomes in self._outcomes.values():
                last_error = outcomes.get(address)
                # Only a response ends a refusal, or a timeout would hide a wrong secret.
                hides_refusal = isinstance(last_error, PeerRefused) and type(error) is PeerError
                if last_error is not None and not hides_refusal:
                    outcomes[address] = error

    def missing(self) -> dict[str, Exception]:
        """Return the addresses of seeds that have never responded, each with the latest error.

        One name may stand for many nodes, including this one, so all of them have to respond.
        If it has both IPv4 and IPv6 addresses, as localhost does, either family is enough.
        """
        missing = {}
        with self._lock:
            for outcomes in self._outcomes.values():
                ipv4 = {address: error for address, error in outcomes.items() if address[0] != "["}
                ipv6 = {address: error for address, error in outcomes.items() if address[0] == "["}
                has_responded = any(set(family.values()) == {None} for family in (ipv4, ipv6))
                if not has_responded:  # list just one family, so that each node appears once
                    missing.update({a: error for a, error in (ipv4 or ipv6).items() if error})
        return missing
