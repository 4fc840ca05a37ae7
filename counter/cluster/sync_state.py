"""What this node knows of one peer's replication: which writes it has, and how its syncs are going.

Each Peer in the peer table has a SyncState. Gossip (peers.py) only carries it along, so a reader
who wants to understand membership can skip this file.

Every message carries its sender's *version vector*, such as {A: 7}, which means "I have writer A's
writes up to number 7". So a peer's latest vector acknowledges all the writes that it has.

That alone does not show whether the peer is keeping up, because under steady traffic even a healthy
peer always lacks the latest writes. So this node notes its own vector, say {A: 9}, and *awaits* it.
Once the peer reports {A: 9} or more, this node awaits its own vector of that moment instead. A peer
is behind if it goes on reporting for BEHIND_AFTER_S without reaching the awaited vector.
"""

import math
from typing import NamedTuple

from counter.crdt.table import Vector, covers, estimate_lag

# How long a reset waits for a peer: half of the shortest timeout that we suggest to clients.
SLOW_AFTER_S = 0.1
BEHIND_AFTER_S = 3.0  # A healthy peer lacks each write for under a second.
NO_WRITES: Vector = {}  # Safe to share, because a SyncState's vectors are only ever replaced.


class SyncState(NamedTuple):
    """An immutable snapshot of a peer's replication. Timestamps are on this node's monotonic clock.

    Attributes:
        vector: The peer's version vector, which summarizes the writes that it has acknowledged.
        reported_at: When the peer last reported its vector.
        awaited: An earlier vector of this node, which is renewed whenever the peer acknowledges it.
        awaited_since: The time of that vector. It lags behind `reported_at` if the peer is stuck.
        was_fetched: Whether this node has caught up with the peer's writes at least once.
        last_outbound_at: When this node began its latest successful sync with the peer.
        last_inbound_at: When this node last responded to a sync that the peer began.
        is_failing: Whether this node's latest sync with the peer has failed. It is also cleared
            when their vectors become equal, since no further sync is then attempted.
        is_slow: Whether resets have stopped waiting for the peer. This is set when the peer does
            not acknowledge a reset within SLOW_AFTER_S, and cleared when it responds that quickly.
        has_missed_copy: The same for writes with `Prefer: acks=2`. With one flag for both, such a
            write would make the next reset skip a peer that has just recovered.
    """

    vector: Vector = NO_WRITES
    reported_at: float = -math.inf
    awaited: Vector = NO_WRITES
    awaited_since: float = -math.inf
    was_fetched: bool = False

    last_outbound_at: float = -math.inf
    last_inbound_at: float = -math.inf
    is_failing: bool = False
    is_slow: bool = False
    has_missed_copy: bool = False

    @property
    def is_keeping_up(self) -> bool:
        """Whether the peer has reported a vector, and has not lacked a write for BEHIND_AFTER_S."""
        return self.reported_at < self.awaited_since + BEHIND_AFTER_S

    def has_acknowledged(self, vector: Vector) -> bool:
        return covers(self.vector, vector)

    def lag(self, vector: Vector) -> int:
        """Estimate how many of the writes in a vector the peer has yet to acknowledge."""
        return estimate_lag(self.vector, target=vector)

    def has_synced_since(self, moment: float) -> bool:
        """Return whether a sync has fetched every write that the peer had at the time `moment`."""
        # Not >=. With a coarse clock, a sync with an equal timestamp may have begun earlier.
        return self.last_outbound_at > moment

    def after_report(
        self, reported: Vector, own_vector: Vector, *, has_peers_writes: bool, now: float
    ) -> SyncState:
        """Return the state after a message in which the peer has `reported` its vector.

        Messages may arrive late, twice or out of order, so an older vector does not replace a newer
        one. `has_peers_writes` says whether this node has now caught up with the peer.
        """
        vector = reported if covers(reported, self.vector) else self.vector
        has_reached_awaited = covers(vector, self.awaited)
        return self._replace(
            vector=vector,
            reported_at=now,
            awaited=own_vector if has_reached_awaited else self.awaited,
            awaited_since=now if has_reached_awaited else self.awaited_since,
            was_fetched=self.was_fetched or has_peers_writes,
            is_failing=self.is_failing and reported != own_vector,
        )
