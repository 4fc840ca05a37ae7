"""Which requests a node can serve in its current state.

    state              the node rejects
    joining            whatever depends on the counts, such as ?max= or a reset
    its clock is off   whatever depends on the time: windows and idempotency keys
    stopping           all writes

A joining node still serves plain reads, but marks them with `"joining": true`.
"""

from dataclasses import dataclass

from counter.cluster.clocks import PeerClocks
from counter.cluster.tracker import SyncTracker
from counter.errors import Reason, Rejected
from counter.node.joining import Joiner, JoinState
from counter.process.threads import Progress
from counter.store.store import Store

# Joining usually takes less than this, so a request that arrives this early waits for it.
HOLD_S = 2.0
CATCHING_UP = "this node is still catching up; try another one"
CATCHING_UP_STATES = (JoinState.FETCHING, JoinState.SAVING, JoinState.MEETING_PEERS)


@dataclass(frozen=True, kw_only=True)
class Readiness:
    """Tells the handlers whether they may go ahead. Thread-safe."""

    store: Store
    tracker: SyncTracker
    joiner: Joiner
    peer_clocks: PeerClocks
    progress: Progress

    def can_serve_everything(self) -> bool:
        """Return whether this node has joined and trusts its clock, as is usual."""
        return self.tracker.has_joined and not self.peer_clocks.is_own_clock_wrong()

    def wait_for_join(self) -> bool:
        """Return whether this node has joined. In the node's first HOLD_S, wait for it to do so."""
        if not self.tracker.has_joined:
            timeout_s = HOLD_S - self.joiner.uptime_s
            self.progress.wait_until(lambda: self.tracker.has_joined, timeout_s)
        return self.tracker.has_joined

    def require_joined(self) -> None:
        """Raise Rejected if this node may lack some of the cluster's counts."""
        if not self.wait_for_join():
            raise Rejected(Reason.NOT_READY, CATCHING_UP)

    def require_clock(self) -> None:
        """Raise Rejected if most nodes disagree with this node's clock."""
        if self.peer_clocks.is_own_clock_wrong():
            raise Rejected(Reason.TIME_UNKNOWN, "this node's clock differs from most others")

    def require_writable(self, *, needs_counts: bool, needs_clock: bool) -> None:
        """Raise Rejected if a write has to go to another node.

        A joining node that cannot find the cluster counts on its own. But a node that has found it
        may be about to receive a spare replica, and so waits instead of beginning a new one.
        """
        if not self.wait_for_join():
            has_found_cluster = self.joiner.state in CATCHING_UP_STATES
            if needs_counts or has_found_cluster:
                raise Rejected(Reason.NOT_READY, CATCHING_UP)
        if needs_clock:
            self.require_clock()

    def require_ready(self) -> None:
        """Raise Rejected, with the reason, unless this node can serve every request now."""
        if self.store.is_closed:
            raise Rejected(Reason.STOPPING, "this node is shutting down")
        if not self.tracker.has_joined:
            raise Rejected(Reason.NOT_READY, self.joiner.describe())
        self.require_clock()
