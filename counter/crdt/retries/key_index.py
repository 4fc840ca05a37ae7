"""Finds the record of an idempotency key, in 12 bytes for each key. A dictionary would take 100.

The index is a hash table that stores a *fingerprint* of each key instead of the key itself:

    hash(key) --> bucket 9041, fingerprint 7c1e

    bucket 9041:   [ 03aa, writer A, seq 17 ] [ 7c1e, writer B, seq 402 ] ...

So write 402 of B may have that key, and the caller unpacks its record to make sure. Two keys rarely
share both a bucket and a fingerprint, and when they do, a lookup merely unpacks one page too many.

A record is indexed under each of its `index_terms`, of which the first is the hash of its key.
"""

import struct
from collections import defaultdict
from collections.abc import Collection, Iterable

from counter.crdt.retries.records import Record

BUCKETS = 2**14
HASH_MASK = 2**30 - 1  # 14 bits choose the bucket, and the other 16 are the fingerprint.
FINGERPRINT = struct.Struct("<H")
INDEX_ENTRY = struct.Struct("<HHQ")  # a fingerprint, a hash of the writer, and a sequence number


class KeyIndex:
    """Says which records may have a term. Not thread-safe."""

    def __init__(self) -> None:
        # A bucket is an unsorted string of entries, which bytearray.find() searches quickly.
        self._buckets: dict[int, bytearray] = defaultdict(bytearray)

    def add(self, writer: str, terms: Iterable[tuple[int, str]]) -> None:
        """Add the terms of some of a writer's records, each with its record's sequence number."""
        writer_hash = _short_hash(writer)
        # This repeats _locate(), because a call for each key would slow down a node's start.
        for seq, term in terms:
            fingerprint, bucket_number = divmod(hash(term) & HASH_MASK, BUCKETS)
            self._buckets[bucket_number] += INDEX_ENTRY.pack(fingerprint, writer_hash, seq)

    def discard(self, record: Record, term: str) -> None:
        """Remove one of a record's terms, if it is in the index."""
        bucket_number, fingerprint = _locate(term)
        bucket = self._buckets[bucket_number]
        entry = INDEX_ENTRY.pack(fingerprint, _short_hash(record.writer), record.seq)
        if offsets := _search(bucket, entry):
            del bucket[offsets[0] : offsets[0] + INDEX_ENTRY.size]
        if not bucket:
            del self._buckets[bucket_number]

    def find(self, term: str, writers: Collection[str]) -> set[tuple[int, str]]:
        """Return the sequence number and the writer of each record that may have a term."""
        bucket_number, fingerprint = _locate(term)
        bucket = self._buckets.get(bucket_number, b"")
        found: set[tuple[int, str]] = set()
        for offset in _search(bucket, FINGERPRINT.pack(fingerprint)):
            _, writer_hash, seq = INDEX_ENTRY.unpack_from(bucket, offset)
            found.update((seq, each) for each in writers if _short_hash(each) == writer_hash)
        return found


def _locate(term: str) -> tuple[int, int]:
    """Return the number of a term's bucket, and the term's fingerprint."""
    fingerprint, bucket_number = divmod(hash(term) & HASH_MASK, BUCKETS)
    return bucket_number, fingerprint


def _short_hash(writer: str) -> int:
    return hash(writer) % 2**16


def _search(bucket: bytes | bytearray, prefix: bytes) -> list[int]:
    """Return the offset of each entry in a bucket that begins with a prefix."""
    offsets = []
    offset = bucket.find(prefix)
    while offset >= 0:
        if offset % INDEX_ENTRY.size == 0:
            offsets.append(offset)
        offset = bucket.find(prefix, offset + 1)
    return offsets
