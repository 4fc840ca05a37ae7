"""What a heartbeat carries besides the member list: its sender's version vector and time.

The vector shows whether either node has missed increments, and the time whether a clock is wrong.
"""

from collections.abc import Callable
from dataclasses import dataclass

from counter.membership.clocks import CheckedClock
from counter.membership.view import Peer, PeerView
from counter.rpc.messages import Heartbeat, Piggyback
from counter.sync.table import SyncTable
from counter.threads import timing


@dataclass(frozen=True)
class Piggybacks:
    """Creates this node's piggybacks, and records those of its peers. Thread-safe.

    Attributes:
        reconcile: Called with the sender once its version vector has been recorded.
    """

    peers: PeerView
    sync: SyncTable
    clock: CheckedClock
    reconcile: Callable[[Peer], None]

    def create(self, receiver_id: str) -> Piggyback:
        """Return what travels with a heartbeat to a peer."""
        return Piggyback(self.sync.own_status(receiver_id), round(self.clock.wall(), 3))

    def record_response(self, request: Heartbeat, response: Heartbeat, sent_at: float) -> None:
        """Record the response to a heartbeat that this node sent at monotonic time `sent_at`."""
        if peer := self.peers.get(response.sender.id):
            self.clock.record(peer, response.piggyback.wall_time, asked_at=sent_at)
            self.sync.record_status(peer.id, response.piggyback.status)
            self.sync.record_acked_beat(peer.id, request.sender.beat)
            self.reconcile(peer)

    def record_request(self, request: Heartbeat) -> None:
        """Record a heartbeat that a peer has sent of its own accord."""
        if peer := self.peers.get(request.sender.id):
            # A request may have been under way for any length of time, so the time in it is
            # used only if this node cannot ask for a better one.
            if not peer.is_reachable:
                self.clock.record(peer, request.piggyback.wall_time, asked_at=timing.monotonic())
            self.sync.record_status(peer.id, request.piggyback.status)
            self.reconcile(peer)
