"""A compact hash index from an idempotency key to the write ids of its records.

A node may hold ten million keys, and a dictionary would take 100 bytes for each. An entry of this
index takes 12, because it stores a 16-bit *fingerprint* instead of the key itself:

    hash(key) --> bucket 9041, fingerprint 7c1e

    bucket 9041:   [ 03aa, writer A, seq 17 ] [ 7c1e, writer B, seq 402 ] ...

Here write 402 of B is a candidate. As with a Bloom filter, false positives are possible, so the
caller must decompress the page that holds the record, and compare the key. Two keys rarely share
both a bucket and a fingerprint, and when they do, the only cost is decompressing an extra page.

The indexed strings are called *terms*. A record has one or two (see Record.index_terms), and the
first is the hash of its key.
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
    """Maps a term to the records that may have it. Not thread-safe."""

    def __init__(self) -> None:
        # A bucket holds its packed entries back to back, unsorted. bytearray.find() scans it fast.
        self._buckets: dict[int, bytearray] = defaultdict(bytearray)

    def add(self, writer: str, terms: Iterable[tuple[int, str]]) -> None:
        """Index some records of `writer`, given as (sequence number, term) pairs."""
        writer_hash = _short_hash(writer)
        # _locate() is inlined, because a function call for each key would slow down startup.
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
        """Return (sequence number, writer) for each record that may have `term`.

        An entry stores only a hash of its writer id, so pass all the possible ids as `writers`.
        """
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
    """Return the byte offset of each entry in `bucket` that begins with `prefix`."""
    offsets = []
    offset = bucket.find(prefix)
    while offset >= 0:
        if offset % INDEX_ENTRY.size == 0:  # Ignore matches that start in the middle of an entry.
            offsets.append(offset)
        offset = bucket.find(prefix, offset + 1)
    return offsets
