"""Removing data that no node needs any more.

Any node may have counted a retry of a request, and only the request's idempotency record reveals
that. The record is therefore kept until every peer has it, and this node has everything that each
peer had by then. Dead peers count too, because they may only be partitioned.
"""

import logging
from dataclasses import dataclass, field

from counter.crdt.changes import VersionVector
from counter.membership.clocks import CheckedClock
from counter.membership.view import PeerView
from counter.store import CounterStore
from counter.sync.table import SyncTable
from counter.sync.vectors import covers, intersect

log = logging.getLogger("counter.expiry")


@dataclass
class ExpirySweeper:
    """Removes old windows and idempotency records. For one thread."""

    store: CounterStore
    peers: PeerView
    sync: SyncTable
    clock: CheckedClock
    _goals: dict[str, VersionVector] = field(default_factory=dict)  # keyed by peer id

    def sweep(self) -> None:
        """Remove what has expired. Call this periodically."""
        if not self.sync.has_caught_up:
            return
        stable = self._advance()
        self.store.resets.mark_stable(stable)
        if deadlines := self.clock.expirable():
            self.store.expiry.run(deadlines, stable)
        else:
            self.store.expiry.limit_keys()
        if raised := self.store.expiry.pop_raised_keeps():
            log.warning(
                "KEEP was raised, but earlier windows still expire as before; see Raising KEEP"
                " in docs/api.md: counters=%d example=%s",
                len(raised),
                min(raised),
            )

    def _advance(self) -> VersionVector:
        """Return what all peers had earlier, provided that this node has caught up with that.

        Their latest vectors would not do, because a busy peer is always a little ahead.
        """
        vector, known = self.store.vector(), self.peers.known()
        goals = [self._goals.get(peer.id, {}) for peer in known]
        if self.peers.dead() or not all(covers(vector, goal) for goal in goals):
            return {}
        self._goals = {peer.id: self.sync.status_of(peer.id).vector for peer in known}
        return intersect(vector, goals)
