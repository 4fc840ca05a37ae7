"""Idempotency keys: what every node remembers about a request, so that a retry counts only once.

A write with an Idempotency-Key leaves an *idempotency record*, which is replicated along with the
rows. A node that has the record answers a retry without counting it. But a retry can outrun
replication:

    1. A adds 5 to its subtotal and writes a record. The response to the client is lost.
    2. The client retries at B, which has no record yet. B also adds 5 and writes a record.
    3. Some node receives both records. The record with the higher write id wins, say B's.
    4. That node writes an *undo*, which subtracts 5 from A's subtotal; see crdt/resets.py.

If the nodes have access tokens, each key has a *namespace*, so that two tenants can both use the
key "event-1". Another request with the same key is an error only within that namespace. But the
same request with the same key is a retry in any namespace, since the tokens may have changed.

A record refers to subtotals by number and contains no counter names. It can therefore outlive a
deleted counter without preserving the counter's name.
"""

import math
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass

from counter.crdt.retries.keylog import KeyLog
from counter.crdt.retries.pages import Addition, Page, Record, SeqRange, clip, retry_term
from counter.crdt.row_keys import Subtotal
from counter.crdt.table import MAX_SEQ, Table, Vector, WriteId
from counter.errors import Reason, Rejected

NO_QUOTA = "-"  # The quota of the keys that only the node's total capacity limits.
PUBLIC_QUOTA = "public"  # The quota of all callers that have only the `count` permission.


@dataclass(slots=True)
class IdempotencyKey:
    """The Idempotency-Key of a request.

    Attributes:
        digest: A hash of the key and of its namespace, such as tokens/acme/.
        request: A hash of what the request asks for, which tells a retry from a reuse of the key.
        ttl_s: How long a retry is recognized, in seconds.
        quota: The name of a group of keys, such as a tenant's, that may use only part of the
            node's capacity.
        sent_at: The Unix time of the client's first attempt, if the client gave that time.
        global_digest: The digest without the namespace, as a node without tokens computes it. It
            is empty if it would equal `digest`.
    """

    digest: str
    request: str
    ttl_s: float
    quota: str = NO_QUOTA
    sent_at: float | None = None
    global_digest: str = ""


class IdempotencyRecords:
    """The idempotency records that this node has. Not thread-safe.

    Args:
        table: Numbers the records, and has the version vector that covers them.
        on_drop: Called with the range of each page from which records have expired.

    Attributes:
        log: Holds the records, and knows their total size.
        cluster_time: The Unix time that most nodes' clocks showed a few seconds ago. It starts at
            the epoch, so nothing expires by this time until the node has joined.
        dropped_until: The Unix time up to which expired records have been dropped.
    """

    def __init__(self, table: Table, on_drop: Callable[[SeqRange], None]) -> None:
        self.log = KeyLog(on_drop)
        self.cluster_time = 0.0
        self.dropped_until = 0.0
        self._table = table
        self._duplicates: dict[str, list[Addition]] = defaultdict(list)  # By writer.

    # Recognizing a retry

    def find_attempts(self, key: IdempotencyKey, now: float) -> list[Record]:
        """Return the records of the writes that a request is a retry of. A new request has none.

        Raises:
            Rejected: The key is in use for a different request.
        """
        attempts = []
        is_used_by_other_request = False
        for record in self._find_candidates(key):
            write_id = WriteId(record.writer, record.seq)
            is_being_merged = not write_id.is_in(self._table.vector)  # See merge() below.
            if record.expires_at <= now or is_being_merged:
                continue
            if record.request == key.request:
                attempts.append(record)
            elif record.digest == key.digest:
                is_used_by_other_request = True

        if is_used_by_other_request and not attempts:
            raise Rejected(Reason.KEY_REUSED, "this key was used for a different request")
        return attempts

    def _find_candidates(self, key: IdempotencyKey | Record) -> list[Record]:
        """Return the records that may be for the same request, whatever tokens their nodes had."""
        in_same_namespace = self.log.find(key.digest)
        without_namespace = self.log.find(key.global_digest) if key.global_digest else []
        in_any_namespace = self.log.find(retry_term(key.global_digest or key.digest, key.request))
        return in_same_namespace + without_namespace + in_any_namespace

    def remember(
        self,
        writer: str,
        key: IdempotencyKey,
        now: float,
        additions: list[Addition],
        skipped: list[int],
    ) -> None:
        """Write the record of a keyed write. `skipped` has the sort indexes of skipped entries."""
        # Nodes accept a retry until `sent_at` plus the TTL, so the record must last that long too.
        created_at = now if key.sent_at is None else max(now, key.sent_at)
        record = Record(
            seq=self._table.issue_seq(writer),
            writer=writer,
            digest=key.digest,
            request=key.request,
            quota=key.quota,
            created_at=round(created_at, 3),
            ttl_s=key.ttl_s,
            additions=" ".join([addition.encode() for addition in additions]),
            global_digest=key.global_digest,
            skipped=" ".join(map(str, skipped)),
        )
        self._note_duplicates(record)
        self.log.append([record])

    # Replicating

    def pages_since(self, since: Vector) -> list[Page]:
        """Return the records that a node with the version vector `since` lacks."""
        return self.log.pages_between(since, self._table.vector)

    def pages_to_save(self, since: Vector, dropped: list[SeqRange]) -> list[Page]:
        """Return the pages that a data file lacks once it has deleted the dropped ranges."""
        return self.log.pages_to_save(since, self._table.vector, dropped)

    def merge(self, page: Page) -> None:
        """Add one of a delta's pages. It takes effect when the table merges that delta."""
        vector = self._table.vector
        # The sender has already compared the records of its delta with each other.
        has_other_writes = bool(vector)
        unseen = range(vector.get(page.seqs.writer, 0) + 1, MAX_SEQ)
        for part in clip(page, unseen):
            if has_other_writes:
                for record in part.unpack():
                    self._note_duplicates(record)
            self.log.append_page(part)

    # Finding the retries that were counted twice

    def _note_duplicates(self, new: Record) -> None:
        """Note the additions that a record has in common with other writers' for the same key."""
        for old in self._find_candidates(new):
            if old.writer != new.writer:
                lost, won = sorted([new, old])  # Every node sorts the records alike.
                self._duplicates[lost.writer] += lost.additions_repeated_by(won)

    def take_duplicates(self) -> dict[Subtotal, list[Addition]]:
        """Return the additions that have proved to be duplicates since the last call."""
        duplicates_by_subtotal: dict[Subtotal, list[Addition]] = {}
        for writer, duplicates in self._duplicates.items():
            if duplicates:
                duplicates_by_subtotal.update(self._group_by_subtotal(writer, duplicates))
        self._duplicates.clear()
        return duplicates_by_subtotal

    def _group_by_subtotal(
        self, writer: str, additions: list[Addition]
    ) -> dict[Subtotal, list[Addition]]:
        """Group a writer's additions by subtotal, unless the subtotal has been deleted."""
        # A subtotal's row is at least as new as each addition to it, so older rows can be skipped.
        oldest_seq = min(addition.seq for addition in additions)
        subtotals_by_start = {}
        for row in self._table.rows_after(writer, oldest_seq - 1):
            if isinstance(row.key, Subtotal) and row.value is not None:
                subtotals_by_start[row.key.start] = row.key

        additions_by_subtotal: dict[Subtotal, list[Addition]] = defaultdict(list)
        for addition in additions:
            subtotal = subtotals_by_start.get(addition.start)
            if subtotal is not None:
                additions_by_subtotal[subtotal].append(addition)
        return additions_by_subtotal

    # Expiry

    def expire_oldest(self, before: float) -> bool:
        """Drop a few of the records that have expired by a Unix time.

        Returns:
            Whether there were any. If so, call again, because there may be more.
        """
        # Going by whole seconds, a full node repacks a page once a second, and not for each write.
        expired = self.log.remove_expired(math.floor(before))
        for record in expired:
            self.dropped_until = max(self.dropped_until, record.expires_at)
        return bool(expired)
