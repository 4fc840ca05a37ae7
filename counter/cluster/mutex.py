"""A cluster-wide lock for strict writes (?strict=true), which makes a limit hold across all nodes.

A node checks a limit such as ?max=100 against its own copy of the count, which may lag. So two
nodes could each sell the last seat. To prevent that, a node applies strict writes only while it
holds the cluster's one *mutex token* (unrelated to clients' access tokens). The token travels in
syncs, together with all earlier writes, and stays at a node until a peer asks or the node stops.

Suppose that A holds the token and has sold 99 of 100 seats, when B and C each get an order:

    1. Ask.        B and C sync with A. Their requests say that they want the token.
    2. Hand over.  A makes B the holder. Its response gives B the token and the count of 99, and B
                   sells the last seat. A's response to C also names B, so C asks B next. C gets the
                   token along with the count of 100, and rejects its order.
    3. Claim.      C crashes and restarts, so the token is lost. The next node that needs it claims
                   a new one, with a higher epoch. That node tells every peer, which voids the old
                   token, and fetches their writes. Only then does it hold the new token.

A cluster's first token is claimed in the same way. Every heartbeat and sync carries the newest
token that its sender knows of, which is how nodes find the holder.

The token is not a lease, because an unreachable holder may still be selling seats. The other nodes
reject strict writes until the holder responds or restarts, or until they drop it from the cluster:
when an operator runs `counter forget`, or after a week of silence.

This is token-based mutual exclusion; see Raynal, "A Simple Taxonomy for Distributed Mutual
Exclusion Algorithms" (1991). Asking one probable holder after another is from Li and Hudak, "Memory
Coherence in Shared Virtual Memory Systems" (1989).
"""

import contextlib
import logging
import threading
from collections.abc import Iterator

from counter.cluster.membership import PeerTable
from counter.cluster.protocol import Message, MutexToken
from counter.cluster.validation import is_absurd
from counter.crdt.table import Vector, covers
from counter.process.clock import Clock
from counter.process.logs import Throttle
from counter.process.waiting import Progress

log = logging.getLogger("counter.mutex")

MAX_HANDOVER_DELAY_S = 0.1  # The holder may delay a handover this long, to finish its own writes.


class Mutex:
    """This node's view of the mutex token. Thread-safe.

    The methods change only local state. Peers learn of a change from the next heartbeat or sync.
    node/strict_writes.py does the asking and the claiming.
    """

    def __init__(self, peers: PeerTable, progress: Progress, clock: Clock) -> None:
        self._lock = threading.Lock()  # guards changes to `token` and `waiters`
        self.token = MutexToken()  # the newest one that this node knows of
        self.waiters = 0  # how many of this node's writes are waiting for the token
        self._peers = peers
        self._own_id = peers.own.id
        self._progress = progress
        self._clock = clock
        self._log = Throttle(log, clock)

    @property
    def is_held(self) -> bool:
        """Whether this node holds the token."""
        return self.token.is_held_by(self._own_id)

    @property
    def is_claiming(self) -> bool:
        """Whether this node has claimed a new token, and is still waiting for its peers."""
        token = self.token
        return token.holder == self._own_id and token.is_claim

    def observe(self, message: Message, own_vector: Vector) -> None:
        """Adopt the token in a peer's message if it is newer. Call this after merging its rows."""
        token = message.mutex_token
        if token <= self.token:
            return
        if is_absurd(max(token.epoch, token.handovers), now=self._clock.time()):
            self._log.warn(
                "refused an absurd mutex token; check that peer's clock, and restart it: addr=%s",
                message.sender.address,
            )
            return

        # Accept a handover only if this node has all of the sender's writes. Heartbeats carry the
        # token but no rows, so the new holder could otherwise check a limit against a stale count.
        # A claim is exempt, because the claiming node fetches the writes before it uses the token.
        if token.is_claim or covers(own_vector, message.vector):
            with self._lock:
                self.token = max(self.token, token)
            self._progress.notify()

    def hand_over_if_wanted(self, request: Message) -> None:
        """Hand the token to the sender of a sync, if it wants the token and this node holds it."""

        def is_done_with_token() -> bool:
            return not self.is_held or self.waiters == 0

        if request.wants_mutex_token:
            self._progress.wait_until(is_done_with_token, MAX_HANDOVER_DELAY_S)
            self.hand_over(request.sender.id)

    def hand_over(self, peer_id: str) -> None:
        """Make a peer the holder, if the token is ours and the peer is active and not stopping."""
        peer = self._peers.get(peer_id)
        if not peer or not peer.is_active or peer.is_stopping:
            return
        with self._lock:
            if self.is_held:
                self.token = self.token.handed_to(peer_id)
        self._progress.notify()

    def begin_claim(self, lost: MutexToken) -> None:
        """Start a claim to replace `lost`, unless we are claiming already or know a newer token."""
        with self._lock:
            if self.token == lost and not self.is_claiming:
                self.token = MutexToken(lost.epoch + 1, 0, self._own_id)

    def finish_claim(self) -> None:
        """Become the holder of the claimed token, unless a peer has reported a newer one."""
        with self._lock:
            if self.is_claiming:
                self.token = self.token.handed_to(self._own_id)
        self._progress.notify()

    @contextlib.contextmanager
    def wanted(self) -> Iterator[None]:
        """Count a strict write as waiting, so that this node's syncs ask for the token."""
        with self._lock:
            self.waiters += 1
        try:
            yield
        finally:
            with self._lock:
                self.waiters -= 1
            if self.waiters == 0:
                self._progress.notify()

    @contextlib.contextmanager
    def preventing_handover(self) -> Iterator[None]:
        """Block any handover during a strict write, or the next holder could miss that write."""
        with self._lock:
            yield
