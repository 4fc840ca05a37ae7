"""The idempotency key of a request, and the record that nodes keep of that request.

If write 41 of writer A added 5 to `orders`, for a request with the key "order-17", its record says:

    key_hash       a hash of "order-17"
    request_hash   a hash of "add 5 to orders"
    increments     write 41 added 5 to window 0 of the subtotal that A began with write 12

The hashes are for recognizing a retry. The increments are for taking the request back, if it turns
out that another node has counted it too.

A record has only hashes and numbers, so it does not preserve the name of a deleted counter.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

NO_QUOTA = "-"  # The quota of the keys that only the node's total capacity limits.
PUBLIC_QUOTA = "public"  # The quota of all callers that have only the `count` permission.
CHARACTERS_PER_KEY = 150  # Compressed, this much text takes about as much memory as one more key.


@dataclass(slots=True)
class IdempotencyKey:
    """The Idempotency-Key header of a request.

    Two tenants may both choose the key "event-1". So if a node has access tokens, it hashes each
    key together with a *namespace*, such as tokens/acme/.

    Attributes:
        key_hash: A hash of the key and its namespace.
        request_hash: A hash of what the request asks for, which tells a retry from a reused key.
        ttl_s: How long a retry is recognized, in seconds.
        quota: The group of keys that this key counts toward; see quotas.py.
        sent_at: The Unix time of the client's first attempt, if the client gave that time.
        bare_key_hash: A hash of the key alone, or "" if the key has no namespace anyway.
        ranks: The place that each entry of the request would have if the entries were sorted. For
            the batch {"b": 1, "a": 1}, this is [1, 0]. Records refer to entries by rank, because
            a retry may list the same entries in another order.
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
    """What one entry of a request has added, with everything that is needed to take it back.

    Attributes:
        subtotal_start: The `start` of the subtotal, which identifies it among those of its writer.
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
        increments: The result of encode_increments().
        skipped: The ranks of the entries that a lenient batch has skipped, such as "0 7".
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
        """How many keys the record counts as, for --max-idempotency-keys. A batch may be many."""
        return 1 + (len(self.increments) + len(self.skipped)) // CHARACTERS_PER_KEY

    @property
    def index_terms(self) -> list[str]:
        """The strings under which KeyLog.find() finds this record."""
        if self.bare_key_hash:
            return [self.key_hash, term_for_any_namespace(self.bare_key_hash, self.request_hash)]
        return [self.key_hash]

    def skipped_ranks(self) -> set[int]:
        return set(map(int, self.skipped.split()))

    def increments_repeated_by(self, other: "Record") -> list[Increment]:
        """Return this record's increments that another write with the same key has made too."""
        lifetimes_overlap = (
            self.created_at < other.expires_at and other.created_at < self.expires_at
        )
        is_retry = lifetimes_overlap and self.request_hash == other.request_hash
        if not is_retry:
            return []

        # An entry that either write has skipped was counted at most once.
        own = decode_increments(self.increments)
        others = decode_increments(other.increments)
        return [increment for rank, increment in own.items() if rank in others]


def encode_increments(by_rank: Mapping[int, Increment]) -> str:
    """Return some increments as text, such as "12,0,41,5,0 30,0,42,1,1" for two of them."""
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
    """Return the index term that finds the records of a request, whatever their namespace is.

    The key alone would not do, because thousands of tenants may use the same key.
    """
    return bare_key_hash + request_hash
