"""This machine's wall clock, checked against those of its peers.

Windows and idempotency keys use the local clock, so nodes should run NTP. A node whose clock may
be wrong rejects the requests that depend on it, and expires nothing.

                 a majority of all members agrees, or nobody
                 disagrees and the node has waited long enough
    UNCHECKED ------------------------------------------> TRUSTED
        |                                                  ^   |
        | it is               a majority of all members    |   | it jumps
        | outvoted            agrees                       |   |
        +--------------> DOUBTED --------------------------+   |
                            ^----------------------------------+

When two nodes disagree, the suspect is thus the one that has just started or whose clock has
jumped. A trusted clock is also set aside for as long as most active nodes disagree with it.
"""

import enum
import logging
import threading
from dataclasses import dataclass
from math import inf

from counter.crdt.containers import Interval
from counter.membership.view import Peer, PeerView
from counter.threads.timing import Clock

log = logging.getLogger("counter.clocks")

MAX_SKEW_S = 30.0  # so two clocks that agree with a third differ by at most a minute
LOGGED_SKEW_S = 5.0
MAX_ROUND_TRIP_S = 10.0  # a reading is accurate to half its round trip
PROBATION_S = 3600.0


class ClockState(enum.Enum):
    """What this node believes about its clock; see the diagram above."""

    UNCHECKED = enum.auto()
    TRUSTED = enum.auto()
    DOUBTED = enum.auto()


@dataclass(frozen=True)
class Votes:
    """How many clocks agree with this node's, including itself, and how many do not."""

    in_favor: int = 1
    against: int = 0
    members: int = 1  # dead ones count: they may be the majority on the far side of a partition

    @property
    def is_majority(self) -> bool:
        """Whether more than half of all members are in favor."""
        return 2 * self.in_favor > self.members

    @property
    def is_minority(self) -> bool:
        """Whether more than half of the clocks that the node has read are against."""
        return self.against > self.in_favor

    @property
    def is_minority_or_tie(self) -> bool:
        """Whether at least half of the clocks that the node has read are against."""
        return self.against >= self.in_favor


class CheckedClock:
    """A wall clock that knows whether to trust itself. Thread-safe.

    Every clock is stored as its offset from `monotonic`, which changes only if it is set.

    Attributes:
        wall: This machine's Unix time.
        monotonic: A clock that cannot be set and keeps running during suspend.
    """

    def __init__(self, peers: PeerView, wall: Clock, monotonic: Clock) -> None:
        self.wall = wall
        self.monotonic = monotonic
        self._peers = peers
        self._lock = threading.Lock()  # guards changes to the attributes below
        self._state = ClockState.UNCHECKED
        self._votes = Votes()
        self._is_suspect = False  # it has jumped, and no peer has agreed with it since
        self._offset = wall() - monotonic()  # as of the start or the last jump
        self._trusted_since = inf  # Unix time
        self._peer_offsets: dict[str, float] = {}  # keyed by node id

    def is_trusted(self) -> bool:
        """Return whether windows and keys may use the clock now."""
        return not self.is_doubted() and self._state is ClockState.TRUSTED

    def is_unchecked(self) -> bool:
        """Return whether the node is still waiting to compare clocks after its start."""
        return self._state is ClockState.UNCHECKED

    def is_doubted(self) -> bool:
        """Return whether there is a reason to believe that the clock is wrong."""
        return self._has_jumped() or self._is_contradicted()

    def _is_contradicted(self) -> bool:
        if self._state is ClockState.DOUBTED:
            return True
        # A lone node trusts its clock again after a jump, but that clock loses any later tie.
        return self._votes.is_minority_or_tie if self._is_suspect else self._votes.is_minority

    def expirable(self) -> Interval | None:
        """Return the Unix times whose deadlines may expire now, if any.

        Say a node starts at noon with a clock that says 20:00. If it trusted that clock at once,
        it would delete what expires in the afternoon, and that cannot be undone. For its first
        PROBATION_S, it therefore expires only what is due from 20:00 on.
        """
        now = self.wall()
        if not self.is_trusted():
            return None
        since = self._trusted_since
        return Interval(after=since if now - since < PROBATION_S else -inf, until=now)

    def skew(self, peer_id: str) -> float:
        """Return how many seconds a peer's clock is ahead of ours, or 0 if unknown."""
        offset = self.wall() - self.monotonic()
        return self._peer_offsets.get(peer_id, offset) - offset

    def record(self, peer: Peer, wall_time: float, asked_at: float) -> None:
        """Record the Unix time that a peer has sent in response to our request at `asked_at`.

        As in Cristian's algorithm, the peer is assumed to have read its clock halfway through.
        """
        now = self.monotonic()
        if now - asked_at > MAX_ROUND_TRIP_S:
            return
        previous_skew = self.skew(peer.id)
        with self._lock:
            self._peer_offsets[peer.id] = wall_time - (asked_at + now) / 2
        if abs(self.skew(peer.id) - previous_skew) > LOGGED_SKEW_S:
            log.info("peer clock changed: addr=%s skew_s=%.1f", peer.address, self.skew(peer.id))
        self.check()

    def check(self) -> None:
        """Compare the clocks. Call this periodically."""
        with self._lock:
            was_doubted = self._is_contradicted()
            if self._has_jumped():
                if self._state is ClockState.TRUSTED:
                    self._state = ClockState.DOUBTED
                    self._is_suspect = True
                self._offset = self.wall() - self.monotonic()
            votes = self._votes = self._count_votes()
            if votes.in_favor > 1:
                self._is_suspect = False
            match self._state:
                case ClockState.UNCHECKED if votes.is_minority_or_tie:
                    self._state = ClockState.DOUBTED
                case ClockState.DOUBTED if votes.is_majority:
                    self._trust()
            is_doubted = self._is_contradicted()
        if is_doubted and not was_doubted:
            log.warning("this clock has jumped or differs from the peers'; check NTP")
        elif was_doubted and not is_doubted:
            log.info("this clock agrees with the cluster again")

    def check_at_startup(self, *, stop_waiting: bool) -> None:
        """Decide whether to trust the clock for the first time.

        Call this only once the node knows its cluster. Two nodes that restart together with the
        same wrong clock would otherwise take themselves for all of it.

        Args:
            stop_waiting: Trust a clock that no other contradicts, even without a majority, so
                that a node with few peers left stays writable.
        """
        self.check()
        with self._lock:
            votes = self._votes
            has_support = votes.in_favor > 1
            is_confirmed = has_support and votes.is_majority
            # While any peer is active, wait until at least one clock has been read.
            is_uncontested = not votes.against and (has_support or not self._peers.active())
            if self.is_unchecked() and (is_confirmed or (stop_waiting and is_uncontested)):
                self._trust()

    def _trust(self) -> None:
        self._trusted_since = self.wall()
        self._state = ClockState.TRUSTED

    def _count_votes(self) -> Votes:
        for peer_id in self._peer_offsets.keys() - {peer.id for peer in self._peers.active()}:
            del self._peer_offsets[peer_id]
        against = sum(abs(self.skew(peer_id)) > MAX_SKEW_S for peer_id in self._peer_offsets)
        return Votes(1 + len(self._peer_offsets) - against, against, 1 + len(self._peers.known()))

    def _has_jumped(self) -> bool:
        return abs(self.wall() - self.monotonic() - self._offset) > MAX_SKEW_S
