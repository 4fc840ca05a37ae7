"""The data types for idempotency: a request's key, and the record that nodes keep of the request.

Suppose that a request with the key "order-17" adds 5 to `orders`, as write 41 of writer A. The node
then stores and replicates this record:

    key_hash       a hash of "order-17"
    request_hash   a hash of "add 5 to orders"
    increments     write 41 added 5 to window 0 of the subtotal that A began with write 12

Until the record expires, a request with the same two hashes is a retry. If only `key_hash` matches,
the client has reused the key for a different request. `increments` is needed to undo the write, if
another node turns out to have counted the same request; see deduplicator.py.

A record contains no counter names, so the name of a deleted counter does not linger in it.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

NO_QUOTA = "-"  # Keys without a quota are limited only by --max-idempotency-keys.
PUBLIC_QUOTA = "public"  # Shared by untrusted callers, who have only the `count` permission.
CHARACTERS_PER_KEY = 150  # This much text, once compressed, takes about the memory of one key.


@dataclass(slots=True)
class IdempotencyKey:
    """A request's Idempotency-Key header and related details; see api/writing/idempotency.py.

    Two tenants may both choose the key "event-1", and their keys must not collide. So a node with
    access tokens hashes each key together with a *namespace*, a name prefix such as tokens/acme/.

    Attributes:
        key_hash: A hash of the key and its namespace.
        request_hash: A hash of the requested changes, to distinguish a retry from a reused key.
        ttl_s: How long a retry is recognized, in seconds.
        quota: The group of keys that this key counts toward; see quotas.py.
        sent_at: The Unix time of the client's first attempt, from the optional Idempotency-Time.
        bare_key_hash: A hash of the key without its namespace, or "" if there is no namespace.
        ranks: The index that each entry of the request would have if the entries were sorted. For
            the batch {"b": 1, "a": 1}, this is [1, 0]. Records refer to entries by rank instead of
            position, because a retry may list the same entries in another order.
    """

    key_hash: str
    request_hash: str
    ttl_s: float
    quota: str = NO_QUOTA
    sent_at: float | None = None
    bare_key_hash: str = ""
    ranks: Sequence[int] = (0,)


@dataclass(slots=True)
class Increment:
    """What one entry of a request has added to a subtotal, in enough detail to undo it.

    Attributes:
        subtotal_start: Subtotal.start, which identifies the subtotal among those of its writer.
        window: The window that was incremented.
        seq: The sequence number of the increment.
        amount: The amount that was added.
    """

    subtotal_start: int
    window: int
    seq: int
    amount: int


class Record(NamedTuple):
    """What every node remembers about a write with an idempotency key.

    Attributes:
        seq, writer: The id of the write. They come first, so that records sort by that id.
        key_hash, request_hash, quota, ttl_s, bare_key_hash: As in IdempotencyKey.
        created_at: The Unix time from which `ttl_s` counts.
        increments: What each entry has added, as text from encode_increments().
        skipped: The ranks of the entries that were not counted, such as "0 7". A lenient batch
            (Prefer: handling=lenient) skips its rejected entries instead of failing as a whole.
    """

    seq: int
    writer: str
    key_hash: str
    request_hash: str
    quota: str
    created_at: float
    ttl_s: float
    increments: str
    bare_key_hash: str = ""
    skipped: str = ""

    @property
    def expires_at(self) -> float:
        """The Unix time from which a request with the same key counts as a new request."""
        return self.created_at + self.ttl_s

    @property
    def size(self) -> int:
        """How many keys this counts as toward --max-idempotency-keys. A big batch is several."""
        return 1 + (len(self.increments) + len(self.skipped)) // CHARACTERS_PER_KEY

    @property
    def index_terms(self) -> list[str]:
        """The strings under which KeyLog.find() finds this record."""
        if self.bare_key_hash:
            return [self.key_hash, term_for_any_namespace(self.bare_key_hash, self.request_hash)]
        return [self.key_hash]

    def skipped_ranks(self) -> set[int]:
        return set(map(int, self.skipped.split()))

    def overlaps(self, other: Record) -> bool:
        """Return whether each record was created before the other expired."""
        return self.created_at < other.expires_at and other.created_at < self.expires_at

    def conflicts_with(self, other: Record) -> bool:
        """Return whether a different request had the same key while this record was in force."""
        has_same_key = self.key_hash == other.key_hash
        return has_same_key and self.request_hash != other.request_hash and self.overlaps(other)

    def increments_repeated_by(self, other: Record) -> list[Increment]:
        """Return this record's increments that `other`, a record with the same key, also made.

        The result is empty if the requests differ, or if one key expired before the other was used.
        """
        is_retry = self.overlaps(other) and self.request_hash == other.request_hash
        if not is_retry:
            return []

        # An entry is a duplicate only if both writes counted it, and either may have skipped it.
        own = decode_increments(self.increments)
        others = decode_increments(other.increments)
        return [increment for rank, increment in own.items() if rank in others]


def encode_increments(by_rank: Mapping[int, Increment]) -> str:
    """Encode each increment as "subtotal_start,window,seq,amount,rank", separated by spaces."""
    texts = [
        f"{each.subtotal_start},{each.window},{each.seq},{each.amount},{rank}"
        for rank, each in by_rank.items()
    ]
    return " ".join(texts)


def decode_increments(encoded: str) -> dict[int, Increment]:
    """Parse the result of encode_increments()."""
    by_rank = {}
    for text in encoded.split():
        subtotal_start, window, seq, amount, rank = map(int, text.split(","))
        by_rank[rank] = Increment(subtotal_start, window, seq, amount)
    return by_rank


def term_for_any_namespace(bare_key_hash: str, request_hash: str) -> str:
    """Return the index term that finds a request's records, whichever namespace they have.

    The term includes the request's hash because thousands of tenants may use the same key, and the
    bare key alone would match all of their records.
    """
    return bare_key_hash + request_hash
