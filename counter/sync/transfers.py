"""Splitting the changes that a peer lacks into pages of bounded size."""

import threading
from collections.abc import Iterable, Mapping

from counter.crdt.changes import VersionVector
from counter.crdt.identifiers import Replica
from counter.rpc.messages import Page, PullRequest, SyncStatus
from counter.store import CounterStore
from counter.sync.vectors import count_missing, covers, union

MAX_PAGE_ITEMS = 1_500  # keeps a page below MAX_MESSAGE_BYTES

EMPTY_PAGE = Page(cancellations=[], deltas=[], log_position=0, has_more=False)


def is_large(vector: VersionVector, goal: VersionVector) -> bool:
    """Return whether a node at `vector` may need more than one page to reach `goal`."""
    return count_missing(goal, [vector]) > MAX_PAGE_ITEMS


class Transfer:
    """What a peer lacks of some replicas, given its status. Not thread-safe.

    All pages come from one snapshot, because under heavy writes the live state would change
    faster than it could be sent.

    Attributes:
        sent: For each replica, where its pages so far have ended.
    """

    def __init__(
        self, store: CounterStore, status: SyncStatus, replicas: Iterable[Replica]
    ) -> None:
        self._store = store
        self._snapshot = store.snapshot({each: status.vector.get(each, 0) for each in replicas})
        self.sent: VersionVector = {}

    def is_needed(self, status: SyncStatus) -> bool:
        """Return whether a peer with this status lacks any increment in the transfer."""
        return not covers(status.vector, self._snapshot.vector)

    def next_page(self, status: SyncStatus) -> Page | None:
        """Return the page that follows both `sent` and the peer's status, if there is one."""
        log = self._store.cancellation_summary()
        start = log.end if status.log_digest == log.digest else status.log_position
        cancellations, log_position = self._store.cancellations_after(start, MAX_PAGE_ITEMS)
        if log_position < log.end:
            # No deltas yet, or the peer would briefly count duplicates that the rest cancels.
            return Page(cancellations, [], log_position, has_more=True)

        has = union(status.vector, self.sent)
        after = {replica: has.get(replica, 0) for replica in self._snapshot.vector}
        deltas = self._snapshot.page(after, MAX_PAGE_ITEMS)
        if not cancellations and not deltas:
            return None
        self.sent = after | {delta.replica: delta.page_end for delta in deltas}
        has_more = not covers(self.sent, self._snapshot.vector)
        return Page(cancellations, deltas, log_position, has_more)


class OpenPulls:
    """The transfers that peers are pulling page by page. Thread-safe.

    This is only a cache. Each request says where to resume, and a newer snapshot can continue
    the pages of an older one.
    """

    def __init__(self, store: CounterStore) -> None:
        self._store = store
        self._lock = threading.Lock()  # guards _transfers
        self._transfers: dict[str, Transfer] = {}  # keyed by peer id

    def next_page(self, peer_id: str, request: PullRequest) -> Page:
        """Return the page that a peer has asked for."""
        with self._lock:
            transfer = self._transfers.pop(peer_id, None)
        if transfer is None or not transfer.is_needed(request.status):
            transfer = Transfer(self._store, request.status, self._store.vector())
        transfer.sent = request.received  # the previous page may have been lost
        page = transfer.next_page(request.status) or EMPTY_PAGE
        if page.has_more:
            with self._lock:
                self._transfers[peer_id] = transfer
        return page

    def discard_abandoned(self, statuses: Mapping[str, SyncStatus]) -> None:
        """Drop the transfers that no active peer needs, given the status of each by its id."""
        with self._lock:
            self._transfers = {
                peer_id: transfer
                for peer_id, transfer in self._transfers.items()
                if peer_id in statuses and transfer.is_needed(statuses[peer_id])
            }
