"""The data file's table `chunks`. A *chunk* holds up to 256 subtotals in binary form.

A chunk begins with a line of JSON that lists its counters and its writers. That line is not
compressed, so grep can show whether a name has been erased:

    [["views/about@1d","views/home@1d"],["e50886c6-3dfa-8da2"]]

The rest is compressed with zlib. For each row, it has a ROW_HEADER and then the array of amounts.

Chunks cover consecutive ranges of *sort keys*, such as `650 "views/home@1d" e50886c6-3dfa-8da2 7`.
A sort key begins with the block, so the rows that expire together share a few chunks.
"""

import json
import math
import sqlite3
import struct
import sys
import zlib
from array import array
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator
from io import BytesIO
from typing import Any, TypeGuard

from counter.cluster.protocol import to_json
from counter.crdt.blocks import TYPECODES, WINDOWS_PER_BLOCK
from counter.crdt.decoding import SubtotalParser
from counter.crdt.row_keys import RowKey, Subtotal
from counter.crdt.table import Row
from counter.disk import checksums
from counter.model.names import suffix_of

# The index of the counter, the index of the writer, the block, the start, the sequence number, the
# mask of written windows, and the size of each amount in bytes. All numbers are little-endian.
ROW_HEADER = struct.Struct("<BBIQQIB")
TYPECODE_BY_SIZE = {array(typecode).itemsize: typecode for typecode in TYPECODES}
MAX_ROWS = 256
MAX_BYTES = MAX_ROWS * (ROW_HEADER.size + WINDOWS_PER_BLOCK * max(TYPECODE_BY_SIZE))
MIN_ROWS_TO_ADD = 16  # Fewer rows are not worth rewriting a chunk for.
ROWS_PER_BATCH = 10_000  # This limits the memory that sort keys take.
# Such windows expire too often to be packed. Never add a unit: remove() would miss its old rows.
SHORT_UNITS = ("s", "m", "h")


def has_table(db: sqlite3.Connection) -> bool:
    """Return whether a file has the table `chunks`, which version 4 lacked."""
    return bool(db.execute("SELECT 1 FROM sqlite_master WHERE name = 'chunks'").fetchall())


def read_all(db: sqlite3.Connection) -> Iterator[bytes]:
    """Yield all chunks. Like add() and remove(), this raises FailedCheck for a damaged chunk."""
    if has_table(db):
        for first_key, crc, chunk in db.execute("SELECT first_key, crc, data FROM chunks"):
            checksums.verify(crc, first_key, chunk)
            yield chunk


def add(db: sqlite3.Connection, rows: list[Any]) -> set[RowKey]:
    """Put rows into their chunks where that is possible and worthwhile, and return their keys."""
    suitable = [row for row in rows if _is_long_lived(row.key) and _can_pack(row)]
    suitable.sort(key=lambda row: row.key.counter)  # Each batch then touches only a few chunks.
    packed: set[RowKey] = set()
    for start in range(0, len(suitable), ROWS_PER_BATCH):
        batch = {row.key: row for row in suitable[start : start + ROWS_PER_BATCH]}
        for rowid, keys in _group_by_chunk(db, list(batch)).items():
            if len(keys) >= MIN_ROWS_TO_ADD:
                unchanged = [row for row in _read(db, rowid) if row.key not in keys]
                _replace(db, rowid, unchanged + [batch[key] for key in keys])
                packed |= keys
    return packed


def remove(db: sqlite3.Connection, dropped: list[RowKey]) -> None:
    """Rewrite each chunk that has any of these keys, without their rows."""
    subtotals = [key for key in dropped if _is_long_lived(key)]
    for rowid, keys in _group_by_chunk(db, subtotals).items():
        rows = _read(db, rowid)
        if any(row.key in keys for row in rows):
            _replace(db, rowid, [row for row in rows if row.key not in keys])


def pack(rows: list[Any]) -> bytes:
    """Return the chunk that holds these rows. add() decides which rows are suitable."""
    counters: dict[str, int] = {}  # The index of each name.
    writers: dict[str, int] = {}
    body = bytearray()
    for _version, seq, _writer, key, (values, mask, _hashes) in rows:
        counter = counters.setdefault(key.counter, len(counters))
        writer = writers.setdefault(key.writer, len(writers))
        body += ROW_HEADER.pack(counter, writer, key.block, key.start, seq, mask, values.itemsize)
        body += struct.pack(f"<{len(values)}{values.typecode}", *values)
    return to_json([list(counters), list(writers)]).encode() + b"\n" + zlib.compress(body, level=1)


def unpack(chunk: bytes, parser: SubtotalParser | None = None) -> list[Row]:
    """Return a chunk's rows. Raises ValueError if it is too large or a peer would refuse a row."""
    parser = parser or SubtotalParser()
    first_line, _, compressed = chunk.partition(b"\n")
    counters, writers = json.loads(first_line)
    decompressor = zlib.decompressobj()
    body = BytesIO(decompressor.decompress(compressed, MAX_BYTES))
    if not decompressor.eof:
        raise ValueError("invalid size of a chunk")

    records = []
    while header := body.read(ROW_HEADER.size):
        counter, writer, block, start, seq, mask, size = ROW_HEADER.unpack(header)
        values = array(TYPECODE_BY_SIZE[size], body.read(size * mask.bit_length()))
        if sys.byteorder == "big":
            values.byteswap()
        records.append((counters[counter], writers[writer], block, start, seq, mask, values))
    return parser.parse(records)


def _is_long_lived(key: RowKey) -> TypeGuard[Subtotal]:
    return isinstance(key, Subtotal) and suffix_of(key.counter).width.unit not in SHORT_UNITS


def _can_pack(row: Any) -> bool:
    """Return False for a tombstone, a unique counter's row, or amounts that exceed 64 bits."""
    if row.value is None or row.writer != row.key.writer:
        return False
    return not row.value.hashes and isinstance(row.value.values, array)


def _group_by_chunk(db: sqlite3.Connection, keys: list[Subtotal]) -> dict[int | None, set[RowKey]]:
    """Return the keys by the rowid of their chunk, which is None if they precede all chunks."""
    if not keys or not has_table(db):
        return {}
    # A key belongs to the last chunk that starts at or before it.
    [(text,)] = db.execute("SELECT json_group_object(first_key, rowid) FROM chunks")
    rowids = {"": None, **json.loads(text)}
    first_keys = sorted(rowids)
    groups: dict[int | None, set[RowKey]] = defaultdict(set)
    for key in keys:
        first_key = first_keys[bisect_right(first_keys, _sort_key(key)) - 1]
        groups[rowids[first_key]].add(key)
    return groups


def _read(db: sqlite3.Connection, rowid: int | None) -> list[Row]:
    if rowid is None:
        return []
    [(first_key, crc, chunk)] = db.execute("SELECT * FROM chunks WHERE rowid = ?", [rowid])
    checksums.verify(crc, first_key, chunk)
    return unpack(chunk)


def _replace(db: sqlite3.Connection, rowid: int | None, rows: list[Row]) -> None:
    """Replace a chunk with as many chunks of equal size as these rows need, which may be none."""
    db.execute("DELETE FROM chunks WHERE rowid = ?", [rowid])
    rows.sort(key=lambda row: _sort_key(row.key))
    count = math.ceil(len(rows) / MAX_ROWS)
    for number in range(count):
        part = rows[len(rows) * number // count : len(rows) * (number + 1) // count]
        first_key, chunk = _sort_key(part[0].key), pack(part)
        crc = checksums.compute(first_key, chunk)
        db.execute("INSERT INTO chunks VALUES (?, ?, ?)", [first_key, crc, chunk])


def _sort_key(key: Any) -> str:
    return f"{key.block} {to_json(key.counter)} {key.writer} {key.start}"
