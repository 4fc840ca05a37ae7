"""What replication knows about one peer, and the two ends of a paged transfer."""

import hashlib
import threading
from collections.abc import Iterable
from dataclasses import dataclass, replace
from enum import Enum, auto
from math import inf
from random import Random

from counter.cluster.vectors import covers, exceeding
from counter.crdt.changes import Delta, VersionVector
from counter.crdt.identifiers import Replica
from counter.crdt.snapshot import Snapshot
from counter.crdt.store import CounterStore
from counter.protocol.messages import NO_BACKLOG, Ack, Backlog, Page, Phase, PullResponse

MAX_PAGE_ITEMS = 1_500  # keeps a page below MAX_MESSAGE_BYTES
CLAIM_TIMEOUT_S = 5.0
RECENT_STAMPS = 4
NO_ACK = Ack({}, {}, [], log_position=0, log_digest="", stamp=0, phase=Phase.JOINING)


def digest_counts(vector: VersionVector, log_digest: str) -> str:
    """Return a hash that is equal on nodes with the same increments and cancellations."""
    text = repr((sorted(vector.items()), log_digest))
    return hashlib.blake2b(text.encode(), digest_size=8).hexdigest()


class Pager:
    """The sending end of a transfer: splits the changes that a peer is missing into pages.

    All pages of a long transfer come from one snapshot. Under heavy writes, the live state would
    grow faster than it could be sent.
    """

    def __init__(self, store: CounterStore) -> None:
        self._store = store
        self._snapshot: Snapshot | None = None

    def next_page(self, ack: Ack, replicas: Iterable[Replica]) -> list[Delta]:
        """Return the deltas of the given replicas that follow what `ack` confirms."""
        after = {
            replica: ack.partial.get(replica) or ack.vector.get(replica, 0)
            for replica in replicas
            if replica not in ack.busy
        }
        snapshot = self._snapshot
        if snapshot is None or not (deltas := snapshot.page(after, MAX_PAGE_ITEMS)):
            snapshot = self._store.snapshot(after)
            deltas = snapshot.page(after, MAX_PAGE_ITEMS)
        sent = after | {delta.replica: delta.page_end for delta in deltas}
        self._snapshot = None if covers(sent, snapshot.vector) else snapshot
        return deltas


class Direction(Enum):
    """Whether pages travel in push requests or in pull responses."""

    PUSH = auto()
    PULL = auto()


Transfer = tuple[str, Direction]  # the sender's node id, and how its pages arrive


class Claims:
    """The receiving end of transfers: lets only one at a time deliver each long delta.

    Otherwise a joining node would download the same state from every peer at once. A claim
    lapses when its transfer stalls. Thread-safe; times are on the monotonic clock.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()  # guards _claims
        self._claims: dict[Replica, tuple[Transfer, float]] = {}  # (owner, expiry time)

    def admit(self, delta: Delta, transfer: Transfer, now: float) -> bool:
        """Return whether a page may be merged, claiming its replica if more will follow."""
        with self._lock:
            owner, expires_at = self._claims.get(delta.replica, (transfer, now))
            if owner != transfer and now < expires_at:
                return False
            if delta.page_end < delta.through:
                self._claims[delta.replica] = (transfer, now + CLAIM_TIMEOUT_S)
            else:
                self._claims.pop(delta.replica, None)
            return True

    def status(self, transfer: Transfer, now: float) -> tuple[list[Replica], list[Replica]]:
        """Return the replicas that a transfer may resume, and those that it has to skip."""
        resumable, busy = [], []
        with self._lock:
            for replica, (owner, expires_at) in self._claims.items():
                if owner == transfer:
                    resumable.append(replica)
                elif now < expires_at:
                    busy.append(replica)
        return resumable, busy


class Stamps:
    """Issues increasing but unpredictable numbers that expose a forked node. Thread-safe.

    A VM restored from a snapshot reuses sequence numbers, which version vectors cannot reveal.
    To detect this, a node stamps every page that contains its own increments, and lists the
    previous few stamps too. The receiver remembers the last stamp that it applied.

    Suppose that a node sent stamps 10 and 25 before a snapshot, and 31 afterwards. The restored
    copy draws a different number, and sends [10, 25, 47]. The receiver's last stamp, 31, is
    missing from that list, so another copy of the node must have issued it.
    """

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._lock = threading.Lock()  # guards _latest
        self._latest = 0

    def extend(self, recent: list[int]) -> list[int]:
        """Return a peer's recent stamps with a new one appended."""
        with self._lock:
            # Keep a peer's first stamp low, so that a copy's stamps exceed it and look foreign.
            self._latest += self._rng.randrange(1, 2**20) if recent else 1
            return [*recent, self._latest][-RECENT_STAMPS:]


def is_foreign_stamp(stamp: int, recent: list[int]) -> bool:
    """Return whether `stamp` should be among a node's recent stamps but is not."""
    return bool(recent) and stamp > recent[0] and stamp not in recent


@dataclass(frozen=True)
class PullGoal:
    """A peer's state when a pull started. The pull is complete once we cover its vector."""

    vector: VersionVector
    backlog: Backlog
    started_at: float


NO_PULL = PullGoal({}, NO_BACKLOG, started_at=-inf)


class SyncState:
    """The progress of replication with one peer. Times are on the monotonic clock.

    The methods are thread-safe. The attributes under "Sending" belong to the retry worker that
    is syncing with the peer, except that any thread may set `needs_pull`.
    """

    def __init__(self, peer_id: str, store: CounterStore, claims: Claims, stamps: Stamps) -> None:
        self.peer_id = peer_id
        self._store = store
        self._claims = claims
        self._stamps = stamps
        self._pagers = {direction: Pager(store) for direction in Direction}

        # Sending.
        self.needs_pull = True
        self.pull_goal: PullGoal | None = None  # set while a pull is incomplete
        self.completed_pull = NO_PULL  # the goal of the last pull that completed
        self.push_cursor = NO_ACK  # where the next push starts; the first pull sets it
        self._push_goal: VersionVector = {}  # the sequences that the peer should reach
        self.next_push_at = -inf
        self.writes_pushed = 0  # the number of client writes before the latest push

        self._lock = threading.Lock()  # guards writes to the attributes below
        self.acked: VersionVector = {}  # the increments that the peer has acknowledged
        self.acked_at = -inf
        self.phase = Phase.JOINING
        self.agreed_digest = ""  # the counts digest when the two nodes were last found in sync
        self._log_position = 0
        self._stamp_applied = 0
        self._stamps_sent = stamps.extend([])

    @property
    def is_new(self) -> bool:
        """Whether the peer has yet to respond to a pull."""
        return self.push_cursor is NO_ACK

    @property
    def has_pulled(self) -> bool:
        """Whether a pull from the peer has ever completed."""
        return self.completed_pull is not NO_PULL

    @property
    def was_behind(self) -> bool:
        """Whether the peer itself had a backlog at the last completed pull."""
        return not self.completed_pull.backlog.is_empty

    @property
    def is_initial_sync(self) -> bool:
        """Whether the peer's pages carry the cluster's existing counts, not just new writes."""
        has_since_caught_up = self.was_behind and self.phase is not Phase.JOINING
        return not self.has_pulled or has_since_caught_up

    def plan_push(self, own: VersionVector) -> VersionVector:
        """Return what remains to be pushed, as {replica: sequence to reach}.

        That is this node's `own` increments plus whatever the peer lacked at the last pull.
        """
        self._push_goal = exceeding({**self._push_goal, **own}, self.push_cursor.vector)
        return self._push_goal

    def advance_push(self, ack: Ack) -> bool:
        """Move the cursor past an acknowledged push, and return whether it moved."""
        previous = self.push_cursor
        # The ack of a push lists only the replicas that were pushed.
        self.push_cursor = replace(ack, vector=previous.vector | ack.vector)
        return self.push_cursor != previous

    def next_page(self, direction: Direction, ack: Ack, replicas: Iterable[Replica]) -> Page:
        """Return the cancellations and the deltas of `replicas` that follow the ack."""
        deltas = self._pagers[direction].next_page(ack, replicas)
        log = self._store.cancellation_summary()
        has_same_cancellations = ack.log_digest == log.digest
        start = log.end if has_same_cancellations else ack.log_position
        cancellations, end = self._store.cancellations_after(start, MAX_PAGE_ITEMS)
        log_has_more = end < log.end
        if log_has_more:
            deltas = []  # increments must not arrive before the cancellations that undo them
        stamps = []
        if any(delta.replica == self._store.replica for delta in deltas):
            with self._lock:
                stamps = self._stamps.extend(self._stamps_sent)
                self._stamps_sent = stamps
        return Page(cancellations, deltas, ack.log_position, end, log_has_more, stamps)

    def can_apply(self, page: Page) -> bool:
        """Return whether a page continues from those applied before, with no gap or fork."""
        leaves_gap = page.log_start > self._log_position
        return not leaves_gap and not is_foreign_stamp(self._stamp_applied, page.stamps)

    def claim(self, delta: Delta, direction: Direction, now: float) -> bool:
        """Return True unless another transfer is in the middle of the same replica."""
        return self._claims.admit(delta, (self.peer_id, direction), now)

    def record_applied(self, page: Page) -> None:
        """Record that a page from the peer has been merged."""
        with self._lock:
            self._log_position = max(self._log_position, page.log_end)
            self._stamp_applied = max([self._stamp_applied, *page.stamps])

    def make_ack(
        self, direction: Direction, vector: dict[Replica, int], phase: Phase, now: float
    ) -> Ack:
        """Return the ack that tells the peer where to start its next page in a direction."""
        transfer = (self.peer_id, direction)
        resumable, busy = self._claims.status(transfer, now)
        partial = self._store.partial_deltas() if resumable else {}
        return Ack(
            vector=vector,
            partial={
                replica: end for replica, (end, _) in partial.items() if replica in resumable
            },
            busy=busy,
            log_position=self._log_position,
            log_digest=self._store.cancellation_summary().digest,
            stamp=self._stamp_applied,
            phase=phase,
        )

    def reveals_fork(self, ack: Ack) -> bool:
        """Return whether the peer has increments from another copy of this node."""
        return is_foreign_stamp(ack.stamp, self._stamps_sent) or self._store.is_forked(ack.vector)

    def shares_own_replica(self, ack: Ack) -> bool:
        """Return whether the peer has received any part of the replica that we write to."""
        own = self._store.replica
        if own is None:
            return False
        vectors = (self.acked, ack.vector, ack.partial)
        return own in ack.busy or any(vector.get(own) for vector in vectors)

    def record_ack(self, ack: Ack, now: float) -> None:
        """Add to what the peer is known to have applied. Acks may arrive out of order."""
        with self._lock:
            acked = dict(self.acked)
            for replica, sequence in ack.vector.items():
                acked[replica] = max(sequence, acked.get(replica, 0))
            self.acked = acked
            self.acked_at = now
            if self.phase is not Phase.STOPPING:
                self.phase = ack.phase

    def record_comparison(self, ours: Ack, theirs: Ack) -> None:
        """Note whether the two acks of a pull describe identical counts."""
        if (ours.vector, ours.log_digest) == (theirs.vector, theirs.log_digest):
            with self._lock:
                self.agreed_digest = digest_counts(ours.vector, ours.log_digest)

    def advance_pull(self, response: PullResponse, sent_at: float) -> bool:
        """Account for a pulled page after applying it. Return whether the pull is complete."""
        ours, theirs = self._store.vector(), response.ack.vector
        latest = PullGoal(theirs, response.backlog, sent_at)
        goal = self.pull_goal or latest
        if not covers(theirs, self.push_cursor.vector):
            # The peer has less than before, so its VM was restored from a snapshot.
            goal = latest
            with self._lock:
                self.acked = theirs
        if covers(ours, goal.vector) and not response.page.log_has_more:
            self.completed_pull = goal
            self.pull_goal = None
        else:
            self.pull_goal = goal
        self.push_cursor = response.ack
        self._push_goal = ours
        return self.pull_goal is None

    def release_snapshots(self) -> None:
        """Free the memory held for unfinished transfers."""
        self._pagers = {direction: Pager(self._store) for direction in Direction}
