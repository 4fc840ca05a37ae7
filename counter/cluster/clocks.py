"""Cluster time, which tolerates wrong clocks, and the horizon up to which data may expire.

Cluster time selects time windows and dates idempotency records. It is the median of the wall
clocks of this node and its live peers, one vote each. Every clock is stored as an offset from
the monotonic clock, so setting one wall clock changes only one vote.

Even the median can be wrong, for example on a node that boots without a network. That may put
new increments in the wrong window, but must not destroy old ones. Expiry therefore uses a
separate horizon, which follows a forward jump only after it has lasted for an hour. A new
process inherits the horizon along with its counts, from its data file or its peers.
"""

import logging
import statistics
import threading
from collections.abc import Callable, Collection, Set
from dataclasses import dataclass
from math import inf

from counter.runtime.config import Clock

log = logging.getLogger("counter.clocks")

MAX_SKEW_S = 60.0  # clocks that differ by more than this disagree
LOGGED_SKEW_S = 5.0
READING_ERROR_S = 0.1  # differences below this are treated as measurement noise
MAX_ROUND_TRIP_S = 10.0  # a reading is accurate to half its round trip
EARLIEST_TIME = 1.7e9  # November 2023; a clock that shows less has never been set
STABLE_PERIOD_S = 3600.0


@dataclass
class StablePeriod:
    """A period in which cluster time has not jumped, and a quorum has agreed on it."""

    lowest_offset: float
    started_at: float  # on the monotonic clock


class ClusterClock:
    """Derives cluster time from the wall clocks of the live nodes. Thread-safe.

    Args:
        monotonic: A clock that cannot be set and keeps running during suspend.
        wall: This machine's Unix time.
        horizon: The expiry horizon that the previous process saved, if any.

    Attributes:
        is_known: False while there is no way to tell which of the clocks are right.
        has_been_stable: Whether a quorum has ever agreed on the time for STABLE_PERIOD_S.
        on_inherit: Called at the end of inherit_horizon(), to save the new horizon.
    """

    def __init__(self, monotonic: Clock, wall: Clock, horizon: float = inf) -> None:
        self.monotonic = monotonic
        self.wall = wall
        self.on_inherit: Callable[[], None] = lambda: None
        self._lock = threading.Lock()  # guards writes to the attributes below
        self.is_known = wall() > EARLIEST_TIME
        self.has_been_stable = False
        self._offset = wall() - monotonic()
        self._peer_offsets: dict[str, float] = {}  # keyed by node id
        # Peers that may have crashed and restarted as another voter; see record().
        self._possible_duplicates: set[str] = set()
        self._peer_has_agreed = False  # whether _offset comes from more than one clock
        self._has_quorum = False  # whether a majority of all members agrees, dead ones included
        self._horizon_offset = min(self._offset, horizon - monotonic())
        # The horizon stays within MAX_SKEW_S of this offset; see _advance_horizon().
        self._trusted_offset = self._horizon_offset
        self._stable_period = StablePeriod(self._offset, monotonic())

    def now(self) -> float:
        """Return cluster time as Unix time in seconds."""
        return self.monotonic() + self._offset

    def horizon(self) -> float:
        """Return the Unix time up to which data may expire. It can move backwards.

        It normally equals now(), but does not follow a forward jump of more than MAX_SKEW_S until
        the new time has been stable for STABLE_PERIOD_S.
        """
        return max(0.0, self.monotonic() + self._horizon_offset)

    def inherit_horizon(self, horizon: float) -> None:
        """Move the horizon back to that of a peer from which this node is getting its counts."""
        with self._lock:
            self._horizon_offset = min(self._horizon_offset, horizon - self.monotonic())
            self._trusted_offset = min(self._trusted_offset, self._horizon_offset)
        self.on_inherit()

    def skew(self, node_id: str) -> float:
        """Return how many seconds a peer's wall clock is ahead of ours, or 0 if unknown."""
        own_offset = self.wall() - self.monotonic()
        return self._peer_offsets.get(node_id, own_offset) - own_offset

    def record(self, node_id: str, wall_time: float, sent_at: float) -> None:
        """Record the Unix time in a peer's response to a request sent at monotonic `sent_at`.

        As in Cristian's algorithm, the peer is assumed to have read its clock halfway through.
        """
        now = self.monotonic()
        if now - sent_at > MAX_ROUND_TRIP_S:
            return
        previous_skew = self.skew(node_id)
        offset = wall_time - (sent_at + now) / 2
        with self._lock:
            if node_id not in self._peer_offsets and not agree(offset, self.wall() - now):
                # The new peer disagrees with our clock. An older peer with the same offset may be
                # its crashed predecessor, which would give one machine two votes. The two share
                # a vote until the older peer responds again.
                readings = self._peer_offsets.items()
                self._possible_duplicates |= {
                    peer_id for peer_id, other in readings if agree(offset, other)
                }
            self._peer_offsets[node_id] = offset
            self._possible_duplicates.discard(node_id)
        if abs(self.skew(node_id) - previous_skew) > LOGGED_SKEW_S:
            log.info("peer clock changed: id=%s skew_s=%.1f", node_id, self.skew(node_id))

    def update(
        self, voters: Collection[str], dead_count: int, failing: Set[str] = frozenset()
    ) -> None:
        """Recount the votes.

        Args:
            voters: The ids of the peers that may vote. All other readings are discarded.
            dead_count: The number of dead peers. They cannot vote, but count toward the cluster
                size, since they may be the majority on the other side of a partition.
            failing: The ids of the active peers that this node cannot reach. Those without a
                reading are treated like dead ones.
        """
        own = self.wall() - self.monotonic()
        with self._lock:
            was_known = self.is_known
            readings = self._peer_offsets.items()
            self._peer_offsets = {
                peer_id: offset for peer_id, offset in readings if peer_id in voters
            }
            self._possible_duplicates.intersection_update(voters)
            previous = self._offset
            unread = failing - self._peer_offsets.keys()
            self._update_offset(own, absent=dead_count + len(unread))
            if not self._has_quorum or not agree(self._offset, previous):
                self._stable_period = StablePeriod(self._offset, self.monotonic())
            self._advance_horizon()
            is_known = self.is_known
        if was_known and not is_known:
            log.warning("clocks disagree; rejecting keyed and windowed increments")
        elif is_known and not was_known:
            log.info("clocks agree again")

    def _update_offset(self, own: float, absent: int) -> None:
        """Set cluster time to the median vote, unless an earlier agreement is more reliable."""
        earliest = EARLIEST_TIME - self.monotonic()
        votes = [offset for offset in (own, *self._peer_votes()) if offset > earliest]
        median = statistics.median_low(votes or [own])
        agreeing = sum(agree(vote, median) for vote in votes)
        cluster_size = len(votes) + absent
        self._has_quorum = 2 * agreeing > cluster_size
        if self._peer_has_agreed and not self._has_quorum:
            return  # keep the last agreed offset, so the monotonic clock advances the time
        # With no earlier agreement to fall back on, a majority of the voters is enough.
        self.is_known = 2 * agreeing > len(votes)
        self._peer_has_agreed = agreeing > 1 and self.is_known
        # Measurement noise must not put nodes with identical clocks in different windows.
        self._offset = own if abs(own - median) < READING_ERROR_S else median

    def _peer_votes(self) -> list[float]:
        """Return the peers' offsets, omitting possible duplicates that match another vote."""
        votes, doubtful = [], []
        for peer_id, offset in self._peer_offsets.items():
            if peer_id in self._possible_duplicates:
                doubtful.append(offset)
            else:
                votes.append(offset)
        for offset in doubtful:
            if not any(agree(offset, vote) for vote in votes):
                votes.append(offset)
        return votes

    def _advance_horizon(self) -> None:
        """Let the horizon follow cluster time while that stays close to the trusted offset.

        The trusted offset drops immediately when cluster time moves back, but rises only after a
        stable period. That way, many small steps cannot add up to a jump either.
        """
        period = self._stable_period
        period.lowest_offset = min(period.lowest_offset, self._offset)
        self._trusted_offset = min(self._trusted_offset, self._offset)
        if self.monotonic() - period.started_at >= STABLE_PERIOD_S:
            self.has_been_stable = True
            self._trusted_offset = period.lowest_offset
            self._stable_period = StablePeriod(self._offset, self.monotonic())
        if agree(self._offset, self._trusted_offset):
            self._horizon_offset = self._offset


def agree(one: float, other: float) -> bool:
    """Return whether two clock readings are close enough to count as the same time."""
    return abs(one - other) <= MAX_SKEW_S
