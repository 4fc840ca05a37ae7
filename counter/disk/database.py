"""The format of a data file, which is an SQLite database, and the ways to read and write one.

Every row has a checksum, so a damaged file is refused rather than loaded with wrong counts. Their
sum detects a mix of old and new pages, as when SQLite replays a log over a restored backup.
"""

import json
import os
import re
import sqlite3
import struct
import zlib
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple, cast

from counter.cluster.rpc import Member, to_json
from counter.crdt.decoding import parse, parse_row
from counter.crdt.slots import Slot
from counter.crdt.table import Row, Vector
from counter.errors import ConfigError, DataFileError

APPLICATION_ID = 0x436E7472  # "Cntr"
FORMAT = 7  # 3.x wrote 5
HEADER = struct.Struct(">16s44xI4xI")  # SQLite's magic string, user_version and application_id
PRIVATE = 0o600
ROWS_PER_STATEMENT = 2000  # the json module holds the GIL while it works

SETTINGS = """
    PRAGMA synchronous = FULL;
    PRAGMA fullfsync = ON;  -- fsync() is not enough on macOS
    PRAGMA secure_delete = ON;
    PRAGMA recursive_triggers = ON;  -- so that REPLACE counts as a DELETE too
    PRAGMA temp_store = MEMORY;  -- a container may have no other place to write
"""
CREATE = f"""
    BEGIN;
    PRAGMA application_id = {APPLICATION_ID};
    PRAGMA user_version = {FORMAT};
    CREATE TABLE rows (slot TEXT PRIMARY KEY, json TEXT, crc INTEGER) WITHOUT ROWID;
    CREATE TABLE meta (name TEXT PRIMARY KEY, json TEXT, crc INTEGER, total INTEGER) WITHOUT ROWID;
    CREATE TRIGGER added AFTER INSERT ON rows BEGIN UPDATE meta SET total = total + new.crc; END;
    CREATE TRIGGER removed AFTER DELETE ON rows BEGIN UPDATE meta SET total = total - old.crc; END;
"""
SAVE_META = "REPLACE INTO meta VALUES (?, ?, ?, coalesce((SELECT total FROM meta), 0))"
LOAD_META = "SELECT name, json, crc FROM meta WHERE total = (SELECT ifnull(sum(crc), 0) FROM rows)"
# These take a JSON array, because executemany() waits for the GIL after every row.
SAVE_ROWS = """
    REPLACE INTO rows
    SELECT json_extract(value, '$[0]'), json_extract(value, '$[1]'), json_extract(value, '$[2]')
    FROM json_each(?)
"""
DELETE_ROWS = "DELETE FROM rows WHERE slot IN (SELECT value FROM json_each(?))"


class Meta(NamedTuple):
    """What a file has besides its rows. The `inode` tells a copy from the original."""

    cluster: str
    time_zone: str
    inode: str
    saved_at: float
    guarded_time: float
    vector: Vector
    purged: Vector
    members: list[Member]


@contextmanager
def explain_errors(path: str, output: str = "") -> Iterator[None]:
    """Turn the errors of SQLite, the system and the parsers into a DataFileError."""
    try:
        yield
    except (OSError, sqlite3.Error, TypeError, ValueError) as error:
        if isinstance(error, OSError) or re.search("is full|I/O|locked|open|readonly", str(error)):
            raise DataFileError(
                f"cannot use {output or path} ({error});"
                " check the path, the free space, and this user's permissions"
            ) from None
        raise DataFileError(
            f"{path} is damaged; move it aside with its -wal and -shm files,"
            " and recover the counts from the other nodes or from a backup"
        ) from None


def _check_header(path: str) -> None:
    """Refuse a file of another kind. SQLite must not see it, as even reading may change it."""
    with open(path, "rb") as file:
        header = file.read(HEADER.size).ljust(HEADER.size)
    magic, version, application_id = HEADER.unpack(header)
    is_ours = magic == b"SQLite format 3\0" and application_id == APPLICATION_ID
    if (is_ours and version < FORMAT) or header.startswith(b'{"format"'):
        advice = "export its counts with that version, as docs/guides/migrating.md explains"
        raise ConfigError(f"{path} is from a version before 4.0; {advice}")
    if not is_ours:
        raise DataFileError(f"{path} is damaged or is not a data file; give --data another file")
    if version > FORMAT:
        raise ConfigError(f"{path} is from a later version; upgrade this node")


def claim(path: str) -> sqlite3.Connection:
    """Check or create a data file, and keep other nodes away until the result is closed."""
    if not os.path.basename(path) or (os.path.exists(path) and not os.path.isfile(path)):
        raise DataFileError(f"{path} is not a file; give --data a name such as data/counts.db")
    is_new = not os.path.exists(path) or os.path.getsize(path) == 0
    if not is_new:
        _check_header(path)
    lock_path = Path(f"{os.path.realpath(path)}-lock")
    lock_path.touch(PRIVATE)  # first, so that a name that is too long leaves no data file
    if is_new:
        Path(path).touch(PRIVATE)
        os.chmod(path, PRIVATE)  # in case it existed; SQLite gives its log the same mode
    lock = sqlite3.connect(lock_path, timeout=0, check_same_thread=False)
    try:  # SQLite knows how to lock a file on every platform
        return lock.executescript("PRAGMA journal_mode = OFF; BEGIN EXCLUSIVE").connection
    except sqlite3.OperationalError:
        lock.close()
        raise DataFileError(f"{path} is in use; give each node a file of its own") from None


@contextmanager
def connect(path: str, locking_mode: str = "NORMAL") -> Iterator[sqlite3.Connection]:
    """Open a file for the duration of a block."""
    with closing(sqlite3.connect(os.path.abspath(path), timeout=1, check_same_thread=False)) as db:
        db.executescript(f"PRAGMA locking_mode = {locking_mode}; {SETTINGS}")
        yield db


def read_meta(db: sqlite3.Connection) -> Meta | None:
    """Check a file's structure, and return its Meta, or None if it is still empty."""
    if db.execute("PRAGMA page_count").fetchone() == (0,):
        return None
    has_our_schema = all(sql in CREATE for (sql,) in db.execute("SELECT sql FROM sqlite_master"))
    if not has_our_schema or db.execute("PRAGMA quick_check(1)").fetchall() != [("ok",)]:
        raise ValueError("malformed database")
    [columns] = db.execute(LOAD_META)  # which finds no row if the sum is wrong
    return cast(Meta, parse(Meta, _from_columns(*columns)))


def load(path: str, locking_mode: str = "NORMAL") -> tuple[Meta | None, list[Row]]:
    """Return a file's contents, oldest row first, after the same checks as for a peer's rows."""
    rows = []
    with connect(path, locking_mode) as db:
        meta = read_meta(db)
        for slot, text, crc in db.execute("SELECT * FROM rows") if meta else []:
            version, seq, replica, value = _from_columns(slot, text, crc)
            rows.append(parse_row([version, seq, replica, json.loads(slot), value]))
    return meta, sorted(rows, key=lambda row: row.seq)


def create(db: sqlite3.Connection, meta: Meta) -> None:
    """Turn an empty file into a data file."""
    with db:
        db.executescript(CREATE)
        db.execute(SAVE_META, _to_columns("meta", meta))


def save(db: sqlite3.Connection, meta: Meta, rows: list[Row], dropped: list[Slot] | None) -> None:
    """Delete the dropped slots, or all if that is None, and add rows, in one transaction."""
    with db:
        if dropped is None:
            db.execute("DELETE FROM rows")
        else:
            _execute_for_all(db, DELETE_ROWS, map(to_json, dropped))
        pairs = ((to_json(r.slot), [r.version, r.seq, r.replica, r.value]) for r in rows)
        _execute_for_all(db, SAVE_ROWS, (_to_columns(key, value) for key, value in pairs))
        db.execute(SAVE_META, _to_columns("meta", meta))


def back_up(path: str, destination: str) -> None:
    """Write a consistent copy of a data file that may be in use. Raises DataFileError."""
    if os.path.lexists(destination):
        raise DataFileError(f"{destination} exists; give --backup a new name")
    partial = Path(f"{destination}.{os.getpid()}")  # until it is complete and verified
    with explain_errors(path), ExitStack() as cleanup:
        _check_header(path)
        cleanup.callback(partial.unlink, missing_ok=True)
        with connect(path) as db:
            read_meta(db)
            with explain_errors(path, output=destination):
                partial.touch(PRIVATE)
                db.execute("VACUUM INTO ?", [str(partial)])
        with connect(str(partial)) as copy:
            for columns in copy.execute("SELECT * FROM rows"):
                _from_columns(*columns)
        with partial.open("r+b") as file:
            os.fsync(file.fileno())
        partial.rename(destination)


def _execute_for_all(db: sqlite3.Connection, statement: str, items: Iterator[object]) -> None:
    while chunk := list(islice(items, ROWS_PER_STATEMENT)):
        db.execute(statement, [to_json(chunk)])


def _to_columns(key: str, value: object) -> tuple[str, str, int]:
    text = to_json(value)  # rather than columns of integers, since a count may exceed 64 bits
    return key, text, zlib.crc32(f"{key}{text}".encode())


def _from_columns(key: str, text: str, crc: int) -> Any:
    if crc != zlib.crc32(f"{key}{text}".encode()):
        raise ValueError("wrong checksum")
    return json.loads(text)
