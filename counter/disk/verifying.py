"""Reads a data file, and verifies its structure and its checksums on the way.

These functions raise FailedCheck or sqlite3.DatabaseError if the file is damaged. They parse data
only after verifying its checksum, so other errors do not indicate damage.
"""

import json
import re
import sqlite3
from collections.abc import Iterator
from typing import Any

from counter.crdt.decoding import parse, parse_row, parse_summary
from counter.crdt.retries.pages import Page
from counter.crdt.table import Delta
from counter.disk.database import count_rows
from counter.disk.diagnosis import FailedCheck, ForeignSchema
from counter.disk.file_format import CREATE, SCHEMA_NAMES, Meta, page_checksum, verify_checksum
from counter.process.progress import Tracker

ROWS_PER_READ = 200

# Messages from PRAGMA integrity_check that mean a read has failed, not that the file is damaged.
FAILED_READ = re.compile(r"unable to get the page\. error code=(\d+)|failed to get page")


def read_meta(db: sqlite3.Connection) -> Meta | None:
    """Check a file's structure and return its metadata, or None if the file is still empty."""
    (page_count,) = db.execute("PRAGMA page_count").fetchone()
    if page_count == 0:
        return None

    _check_schema(db)
    _check_integrity(db)

    meta_rows = db.execute("SELECT * FROM meta").fetchall()
    if len(meta_rows) != 1:
        raise FailedCheck("no metadata")
    name, text, crc, total = meta_rows[0]
    verify_checksum(crc, name, text)
    tables = ["rows", "pages"]
    sums = [db.execute(f"SELECT ifnull(sum(crc), 0) FROM {each}").fetchone()[0] for each in tables]
    if total != sum(sums):
        raise FailedCheck("wrong sum of checksums")

    meta: Meta = parse(Meta, json.loads(text))
    return meta


def _check_schema(db: sqlite3.Connection) -> None:
    """Raise FailedCheck if our own schema is broken, or ForeignSchema if the file has more."""
    query = "SELECT CAST(name AS TEXT), CAST(type AS TEXT), CAST(sql AS TEXT) FROM sqlite_master"
    schema = db.execute(query).fetchall()

    definitions = {name: sql for name, _, sql in schema if name in SCHEMA_NAMES}
    has_all_tables = definitions.keys() >= {"meta", "rows", "pages"}
    if not has_all_tables or not all(sql and sql in CREATE for sql in definitions.values()):
        raise FailedCheck("unknown schema")

    # SQLite itself adds two kinds of entry for another program's tables, and lets nobody drop them:
    # an index without SQL, which goes with its table, and sqlite_sequence, which stays behind.
    additions = {
        name: object_type
        for name, object_type, sql in schema
        if sql and sql not in CREATE and name != "sqlite_sequence"
    }
    if additions:
        raise ForeignSchema(additions)


def _check_integrity(db: sqlite3.Connection) -> None:
    (finding,) = db.execute("PRAGMA integrity_check(1)").fetchall()[0]
    if failed_read := FAILED_READ.search(finding):
        if failed_read[1] == str(sqlite3.SQLITE_NOMEM):
            raise MemoryError
        raise OSError("a read has failed, so the disk is faulty or memory is short")
    if finding != "ok":
        raise FailedCheck("malformed database")


def read_delta(db: sqlite3.Connection, meta: Meta, tracker: Tracker | None = None) -> Delta:
    """Return all of a file's rows and pages. Rows are validated as if a peer had sent them."""
    tracker = tracker or Tracker()
    unparsed = tracker.track("loading the counts", _read_rows(db), count_rows(db))
    rows = [parse_row(fields) for fields in unparsed]
    # This step lasts until the caller has merged the delta.
    tracker.begin("indexing the counts and the idempotency keys")
    rows.sort(key=lambda row: row.seq)
    return Delta(meta.vector, rows, meta.purged, list(_read_pages(db)))


def verify(db: sqlite3.Connection, tracker: Tracker) -> None:
    """Check a file's structure and every checksum, without keeping its contents in memory."""
    tracker.begin("verifying the structure")
    read_meta(db)
    rows = db.execute("SELECT * FROM rows")
    for key, text, crc in tracker.track("verifying the counts", rows, count_rows(db)):
        verify_checksum(crc, key, text)
    tracker.begin("verifying the idempotency keys")
    for _page in _read_pages(db):
        pass


def _read_rows(db: sqlite3.Connection) -> Iterator[list[Any]]:
    cursor = db.execute("SELECT * FROM rows")
    while chunk := cursor.fetchmany(ROWS_PER_READ):
        pairs = []
        for key_text, text, crc in chunk:
            verify_checksum(crc, key_text, text)
            pairs.append(f"[{key_text},{text}]")
        # Calling json.loads() for each row would take twice as long.
        for key, (version, seq, writer, value) in json.loads(f"[{','.join(pairs)}]"):
            yield [version, seq, writer, key, value]


def _read_pages(db: sqlite3.Connection) -> Iterator[Page]:
    query = "SELECT summary, crc, data FROM pages ORDER BY replica, first_seq"
    for summary, crc, data in db.execute(query):
        if not isinstance(data, bytes) or crc != page_checksum(summary, data):
            raise FailedCheck("wrong checksum")
        yield Page(parse_summary(json.loads(summary)), data)
