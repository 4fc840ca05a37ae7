"""Cancellations: undoing a request that two nodes have both counted.

A client's request to add 5 was counted as increment (A, 7), and its retry as (B, 3):

    1. keys.py or sessions.py notices this, and says "cancel (B, 3), keep (A, 7)".
    2. add() writes that to the log, from which it is sent to peers and saved.
    3. Node C receives the cancellation, and has (B, 3) but not (A, 7). It waits, because
       subtracting now would leave it with no copy of the request at all.
    4. (A, 7) arrives, and apply_waiting_for(A) subtracts 5. The request has counted once.

B's running total still includes the 5, since only B's writer may change it. Every node subtracts
the duplicate from its own value, and notes that it has done so.
"""

from collections import defaultdict

from .cancellation_log import CancellationLog
from .changes import Cancellation, Kind, Removal, VersionVector
from .containers import Interval
from .identifiers import IncrementId, Replica
from .replica import Replicas
from .resets import Resets
from .table import CounterTable
from .windows import is_windowed


class Cancellations:
    """Subtracts cancelled increments from the values, each exactly once. Not thread-safe.

    The arguments are the parts of the State that it belongs to.

    Attributes:
        log: Every cancellation that this node knows of, whether or not it is in effect yet.
    """

    def __init__(
        self, replicas: Replicas, vector: VersionVector, counters: CounterTable, resets: Resets
    ) -> None:
        self._replicas = replicas
        self._vector = vector
        self._counters = counters
        self._resets = resets
        self.log = CancellationLog()
        # The cancellations that are not in effect yet, by the replica that they are waiting for.
        self._waiting: defaultdict[Replica, list[Cancellation]] = defaultdict(list)

    def add(self, cancellation: Cancellation) -> bool:
        """Log a cancellation and apply it as soon as possible. Return whether it was new."""
        is_new = self.log.add(cancellation)
        if is_new:
            self._apply(cancellation)
        return is_new

    def add_unless_redundant(self, cancellation: Cancellation) -> None:
        """Add a cancellation that this node has worked out, unless the log has one as good.

        Say the log has "cancel (B, 3), keep (A, 7)", from a session whose home is A. A node that
        joins later sees only the session's latest record, and arrives at "cancel (B, 3), keep
        (A, 90)". That would never take effect first, and the log would grow with every join.
        """
        replica, sequence = cancellation.kept
        for kept_replica, kept_sequence in self.log.kept_instead_of(cancellation.cancelled):
            if kept_replica == replica and kept_sequence <= sequence:
                return
        self.add(cancellation)

    def apply_waiting_for(self, replica: Replica) -> None:
        """Look again at the cancellations that lacked an increment of this replica."""
        for cancellation in self._waiting.pop(replica, ()):
            self._apply(cancellation)

    def _apply(self, cancellation: Cancellation) -> None:
        """Subtract the duplicate batch, or wait until both copies have been applied."""
        for replica, sequence in (cancellation.cancelled, cancellation.kept):
            if self._vector.get(replica, 0) < sequence:
                self._waiting[replica].append(cancellation)
                return
        amounts: defaultdict[str, int] = defaultdict(int)
        for name, amount in cancellation.batch:  # "v@60m" and "v@1h" have the same stored name
            amounts[name] += amount
        for name, amount in amounts.items():
            self._subtract(cancellation.cancelled, name, amount)

    def _subtract(self, duplicate_id: IncrementId, name: str, amount: int) -> None:
        """Subtract one counter's part of a duplicate, unless the value no longer includes it."""
        replica, sequence = duplicate_id
        state = self._replicas[replica]
        has_expired = is_windowed(name) and name not in state.entries
        if amount == 0 or has_expired or sequence <= state.erased_through(name):
            return
        cancelled = state.cancelled.setdefault(name, {})
        # With three copies of a request, two cancellations can name the same duplicate.
        if sequence not in cancelled:
            cancelled[sequence] = amount
            self._counters.adjust(name, -amount)
            self._resets.pick_winner(name)  # the duplicate may have been a reset

    def expire(self, deadlines: Interval, limit: int) -> list[Removal]:
        """Remove up to `limit` cancellations whose windows have all expired."""
        expired = self.log.expire(deadlines, limit)
        return [Removal(None, Kind.CANCELLATION, each.storage_key) for each in expired]
