"""Compact forms of entries and idempotency records, of which a node can hold millions.

They exist only in memory. Peers and the data file see the types in changes.py.
"""

import marshal
import struct
from operator import itemgetter

from .changes import Entry, IdempotencyRecord
from .identifiers import MAX_SEQUENCE

# An entry as one integer, with its sequence in the low bits. A tuple of two integers would take
# almost three times the memory.
PackedEntry = int
PACKED_NO_ENTRY: PackedEntry = 0
SEQUENCE_BITS = MAX_SEQUENCE.bit_length()


def pack_entry(sequence: int, total: int) -> PackedEntry:
    """Combine an entry's fields into one integer."""
    return total << SEQUENCE_BITS | sequence


def unpack_entry(packed: PackedEntry) -> Entry:
    """Return the (sequence, total) that pack_entry() combined."""
    return packed & MAX_SEQUENCE, packed >> SEQUENCE_BITS


def total_of(packed: PackedEntry) -> int:
    """Return the running total of an entry."""
    return packed >> SEQUENCE_BITS


# A record as bytes, which take a quarter of the memory:
#
#     | sequence: 8 bytes | expires_at: 8 bytes | all fields, serialized |
#
# Packed records therefore sort by sequence, or by expiry time if the first field is cut off.
PackedRecord = bytes
SEQUENCE_BYTES = 8
HEADER_BYTES = 16

expiry_order = itemgetter(slice(SEQUENCE_BYTES, None))  # the key that sorts by expiry time


def pack_record(record: IdempotencyRecord) -> PackedRecord:
    """Serialize a record."""
    header = pack_sequence(record.sequence) + pack_time(record.expires_at)
    return header + marshal.dumps(tuple(record))


def unpack_record(packed: PackedRecord) -> IdempotencyRecord:
    """Restore a record that pack_record() serialized."""
    return IdempotencyRecord._make(marshal.loads(packed[HEADER_BYTES:]))


def pack_sequence(sequence: int) -> bytes:
    """Return the bytes with which the record of this sequence starts."""
    return sequence.to_bytes(SEQUENCE_BYTES, "big")


def pack_time(unix_time: float) -> bytes:
    """Return the bytes with which expiry_order() starts for a record that expires then."""
    return struct.pack(">d", max(0.0, unix_time))  # only positive doubles sort like their bytes
