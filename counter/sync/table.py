"""Which increments each node has applied.

Every heartbeat, pull request and push response carries its sender's SyncStatus. Waiting for acks,
fresh reads, joining and graceful shutdown all come down to waiting until one node's version
vector covers another's.
"""

import threading
from dataclasses import dataclass, replace
from math import inf

from counter.membership.view import PeerView
from counter.rpc.messages import Page, SyncStatus
from counter.store import CounterStore
from counter.sync.vectors import count_missing, covers, union
from counter.system.process import Cloned
from counter.threads import timing
from counter.threads.waiters import Waiters

UNKNOWN = SyncStatus(vector={})  # the status of a peer that has not sent one yet


@dataclass(frozen=True)
class Progress:
    """How far replication with one peer has come.

    Attributes:
        status: Everything that the peer has acknowledged.
        received_at: When its last status arrived, on the monotonic clock.
        acked_beat: Our beat in the last heartbeat that it responded to. `status` is no older.
        log_position: How much of its cancellation log this node has merged.
    """

    status: SyncStatus = UNKNOWN
    received_at: float = -inf
    acked_beat: int = 0
    log_position: int = 0


NO_PROGRESS = Progress()


class SyncTable:
    """Issues this node's status and records those of its peers. Thread-safe.

    It never takes the store's lock, so heartbeats continue during a long merge.

    Attributes:
        has_caught_up: Whether this node has finished joining. Set once, so it needs no lock.
        is_stopping: Whether it has begun to shut down. Likewise.
    """

    def __init__(self, store: CounterStore, peers: PeerView, waiters: Waiters) -> None:
        self.has_caught_up = False
        self.is_stopping = False
        self._store = store
        self._peers = peers
        self._waiters = waiters
        self._lock = threading.Lock()  # guards changes to _progress
        self._progress: dict[str, Progress] = {}  # keyed by peer id

    def own_status(self, peer_id: str) -> SyncStatus:
        """Return the status that tells a peer what this node has applied."""
        has_caught_up = self.has_caught_up  # read before the vector that it vouches for
        peer = self._peers.get(peer_id)
        return SyncStatus(
            vector=self._store.vector(),
            log_position=self.progress(peer_id).log_position,
            log_digest=self._store.cancellation_summary().digest,
            has_caught_up=has_caught_up,
            is_stopping=self.is_stopping,
            can_pull=peer is None or not peer.has_failed,
        )

    def record_status(self, peer_id: str, status: SyncStatus) -> None:
        """Record a peer's status, and wake the requests that were waiting for it.

        Raises:
            Cloned: The peer has more of our replica than this process has ever sent.
        """
        if self._store.ownership.is_cloned(status.vector):
            raise Cloned(
                "this process was cloned, or resumed from a snapshot of its memory;"
                " delete its data file, if it has one, and start it again"
            )
        with self._lock:
            old = self.progress(peer_id)
            self._progress[peer_id] = Progress(
                status=_combine(old.status, status),
                received_at=timing.monotonic(),
                acked_beat=old.acked_beat,
                log_position=old.log_position,
            )
        self._waiters.notify()

    def record_acked_beat(self, peer_id: str, beat: int) -> None:
        """Record that a peer has responded to one of our beats. Record its status first."""
        with self._lock:
            old = self.progress(peer_id)
            self._progress[peer_id] = replace(old, acked_beat=max(old.acked_beat, beat))
        self._waiters.notify()

    def record_page(self, sender_id: str, page: Page) -> None:
        """Record that a page has been merged, and wake the requests that were waiting for it."""
        with self._lock:
            old = self.progress(sender_id)
            if page.log_position > old.log_position:
                self._progress[sender_id] = replace(old, log_position=page.log_position)
        self._waiters.notify()

    def progress(self, peer_id: str) -> Progress:
        """Return how far replication with a peer has come."""
        return self._progress.get(peer_id, NO_PROGRESS)

    def status_of(self, peer_id: str) -> SyncStatus:
        """Return everything that a peer has acknowledged, or UNKNOWN."""
        return self.progress(peer_id).status

    def is_ahead(self, peer_id: str) -> bool:
        """Return whether a peer has increments, or may have cancellations, that we lack."""
        ours, theirs = self.own_status(peer_id), self.status_of(peer_id)
        return not covers(ours.vector, theirs.vector) or ours.log_digest != theirs.log_digest

    def count_unacked(self, peer_id: str) -> int:
        """Return how many of this node's own increments a peer has not acknowledged."""
        return count_missing(self._store.own_vector(), [self.status_of(peer_id).vector])

    def sweep(self) -> None:
        """Forget the nodes that are no longer in the peer table. Call this periodically."""
        with self._lock:
            for peer_id in list(self._progress):
                if self._peers.get(peer_id) is None:
                    del self._progress[peer_id]


def _combine(old: SyncStatus, new: SyncStatus) -> SyncStatus:
    """Return what two statuses of one peer say together. They may have arrived out of order."""
    return SyncStatus(
        vector=union(old.vector, new.vector),
        log_position=max(old.log_position, new.log_position),
        log_digest=new.log_digest,  # if this is stale, the next heartbeat corrects it
        has_caught_up=old.has_caught_up or new.has_caught_up,
        is_stopping=old.is_stopping or new.is_stopping,
        can_pull=new.can_pull,
    )
