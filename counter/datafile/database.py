"""The data file: a node's replicated state in SQLite.

The file accepts and returns the same changes as a peer. Merging is idempotent, so a node can
safely start from an old file, a copy, or another node's file.

Every row has a checksum, so a damaged file is rejected rather than loaded with wrong values.
"""

import contextlib
import json
import os
import sqlite3
import zlib
from collections.abc import Iterable, Iterator
from typing import Any

from counter.crdt.changes import Cancellation, Change, Delta, Kind, Removal
from counter.crdt.encoding import decode_change
from counter.crdt.identifiers import Replica
from counter.system.files import DATABASE, describe, open_file
from counter.system.portability import filesystem_id, lock_file

APPLICATION_ID = 0x436E7472  # "Cntr" in the SQLite header
FORMAT = 5  # since version 2.1
# Limits the rows in a page or a statement, because the json module holds the GIL while it works.
MAX_ROWS = 1000
LOCK_TIMEOUT_S = 5.0  # how long to wait for another program that has locked the database

# The table and column names are fixed by existing files.
SCHEMA = """
CREATE TABLE history(  -- one row per replica
    id INTEGER PRIMARY KEY,
    replica TEXT UNIQUE NOT NULL,
    through INTEGER NOT NULL,  -- its last saved sequence
    crc INTEGER
);
CREATE TABLE item(  -- entries, idempotency records, resets and cancellations
    history INTEGER,  -- the replica's row id, or 0 for a cancellation
    kind TEXT,
    name,  -- untyped, because a record's name can be its sequence
    sequence INTEGER,
    value TEXT,  -- JSON
    crc INTEGER,
    PRIMARY KEY(history, kind, name)
) WITHOUT ROWID;
CREATE TABLE cluster(  -- a single row
    name TEXT,
    node TEXT,  -- the node's metadata and its checksum, as JSON
    place TEXT  -- the file system and inode, which tell a copy from the original
);
"""
NO_REPLICA = 0

SAVE_REPLICA = "INSERT OR REPLACE INTO history VALUES (?, ?, ?, ?)"
# These take many rows as one JSON array, because executemany() waits for the GIL after each.
SAVE_ITEMS = """
INSERT OR REPLACE INTO item
SELECT
    json_extract(value, '$[0]'), json_extract(value, '$[1]'), json_extract(value, '$[2]'),
    json_extract(value, '$[3]'), json_extract(value, '$[4]'), json_extract(value, '$[5]')
FROM json_each(?)
"""
DELETE_ITEMS = """
DELETE FROM item WHERE history = ? AND kind = ? AND name IN (SELECT value FROM json_each(?))
"""

Row = tuple[int, str, str | int, int, str, int]  # the columns of `item`

to_json = json.JSONEncoder(separators=(",", ":")).encode


class DataFileError(Exception):
    """The data file cannot be used. `status` is the exit status to report."""

    def __init__(self, message: str, status: int = 1) -> None:
        super().__init__(message)
        self.status = status


class DiskError(DataFileError):
    """The data file seems intact, but its disk is full or does not allow the operation."""


@contextlib.contextmanager
def explain_errors(path: str) -> Iterator[None]:
    """Convert errors into a DataFileError that says what to do."""
    try:
        yield
    except (sqlite3.DatabaseError, ValueError) as error:
        raise _diagnose(path, error) from None


def _diagnose(path: str, error: Exception) -> DataFileError:
    if os.path.exists(path):
        try:
            with open_file(path) as file:
                start = file.read(1000)
        except ValueError as unreadable:
            return DataFileError(str(unreadable))
        could_not_create = not start and isinstance(error, sqlite3.OperationalError)
        if not start.startswith(DATABASE) and not could_not_create:
            return DataFileError(
                f"{path} is not a data file: it {describe(start) or 'looks like text'};"
                " give --data a node's data file"
            )
    if isinstance(error, sqlite3.OperationalError) and "no such" not in str(error):
        return DiskError(
            f"{path} cannot be used ({error});"
            " check the free space, and that this user may write to the file and its directory"
        )
    return DataFileError(
        f"{path} is damaged; move it aside with its -wal and -shm files,"
        " and recover the counts from the other nodes or a backup"
    )


def lock_data_file(path: str) -> contextlib.ExitStack:
    """Lock a data file until the result is closed, or raise DataFileError."""
    if os.path.isdir(path):
        raise DataFileError(f"{path} is a directory; name a file in it, such as counts.db")
    if os.path.exists(path) and not os.access(path, os.W_OK):  # SQLite would open it anyway
        raise DataFileError(f"{path} is not writable; check its owner and permissions")
    real_path = os.path.realpath(path)
    directory = os.path.dirname(real_path)
    try:
        return lock_file(f"{real_path}-lock")
    except BlockingIOError:
        problem = "is in use by another process; stop that one, or give each node its own file"
    except (FileNotFoundError, NotADirectoryError):
        problem = f"is in a directory that does not exist; run: mkdir -p {directory}"
    except OSError as error:
        problem = f"cannot be locked ({error.strerror}); let this user write to {directory}"
    raise DataFileError(f"{path} {problem}")


class DataFile:
    """An open data file. Not thread-safe, and any method can raise sqlite3.Error.

    Args:
        path: The file, which is initialized if it is missing or empty.
        cluster: The expected cluster name, or None to read an existing file of any cluster.
        fsync: Whether a commit waits for the disk.
        is_exclusive: Lock other programs out, which makes a file readable on a full disk.

    Attributes:
        vector: The saved version vector. It is replaced on each save, never mutated.

    Raises:
        DataFileError: The file is damaged, or has another format or cluster name.
    """

    def __init__(
        self, path: str, cluster: str | None, fsync: bool = True, *, is_exclusive: bool = False
    ) -> None:
        self._path = path
        self._wal_path = f"{os.path.realpath(path)}-wal"
        with explain_errors(path):
            self._db = sqlite3.connect(
                path, timeout=LOCK_TIMEOUT_S, isolation_level=None, check_same_thread=False
            )
            try:
                # A container with a read-only root has no directory for temporary files.
                self._db.execute("PRAGMA temp_store = MEMORY")
                if is_exclusive:
                    self._db.execute("PRAGMA locking_mode = EXCLUSIVE")
                self._open(cluster)
                self._db.execute("PRAGMA journal_mode = WAL")
                # A power failure can undo recent commits with NORMAL, but corrupts with OFF.
                self._db.execute(f"PRAGMA synchronous = {'FULL' if fsync else 'NORMAL'}")
                self._db.execute("PRAGMA fullfsync = 1")  # fsync() is not enough on macOS
                rows = self._db.execute("SELECT id, replica, through FROM history").fetchall()
            except BaseException:
                self._db.close()
                raise
        self.vector: dict[Replica, int] = {replica: through for _, replica, through in rows}
        self._row_ids: dict[Replica | None, int] = {replica: row_id for row_id, replica, _ in rows}
        self._row_ids[None] = NO_REPLICA
        self._inodes = self._read_inodes()
        self._location = f"{filesystem_id(path)}/{os.stat(path).st_ino}"

    def _open(self, cluster: str | None) -> None:
        path = self._path
        # If a crash interrupted the file's creation, this first query rolls it back.
        application_id = self._fetch_value("PRAGMA application_id")
        if cluster is not None and os.path.getsize(path) == 0:
            self._create(cluster)
        elif os.path.getsize(path) < len(DATABASE):  # SQLite takes one byte for an empty database
            raise ValueError("the header is missing")
        elif application_id != APPLICATION_ID:
            raise DataFileError(
                f"{path} is not a counter server data file but another program's database;"
                " give --data another name"
            )
        version = self._fetch_value("PRAGMA user_version")
        if version != FORMAT:
            message = f"{path} has format {version}; open it with the version that wrote it"
            raise DataFileError(message, status=2)
        if self._fetch_value("PRAGMA quick_check(1)") != "ok":
            raise ValueError("the database is malformed")
        self.cluster: str = self._fetch_value("SELECT name FROM cluster")
        if cluster not in (None, self.cluster):
            message = (
                f"{path} belongs to cluster {self.cluster!r}, not {cluster!r};"
                f" use --cluster {self.cluster}, or another file"
            )
            raise DataFileError(message, status=2)

    def _create(self, cluster: str) -> None:
        os.chmod(self._path, 0o600)  # an empty file may have existed with other permissions
        self._db.executescript(f"""
            BEGIN;
            PRAGMA application_id = {APPLICATION_ID};
            PRAGMA user_version = {FORMAT};
            {SCHEMA}
        """)
        self._db.execute("INSERT INTO cluster VALUES (?, '', '')", [cluster])
        self._db.execute("COMMIT")

    def _fetch_value(self, query: str) -> Any:
        """Return the result of a query for a single value."""
        [[value]] = self._db.execute(query)
        return value

    def close(self) -> None:
        """Close the database connection."""
        self._db.close()

    def check_still_linked(self) -> None:
        """Raise OSError if the file or its write-ahead log has been deleted or replaced."""
        if self._read_inodes() != self._inodes:
            raise OSError("the file was replaced")

    def _read_inodes(self) -> tuple[int, int]:
        return os.stat(self._path).st_ino, os.stat(self._wal_path).st_ino

    # Reading

    def read_metadata(self) -> dict[str, Any]:
        """Return the metadata that was last saved. Raises ValueError if it is damaged."""
        text = str(self._fetch_value("SELECT node FROM cluster"))
        if not text:
            return {}
        match json.loads(text):
            case [dict(metadata), int(checksum)]:
                _verify(checksum, to_json(metadata))
                return metadata
        raise ValueError("malformed metadata")

    def is_copy(self) -> bool:
        """Return whether this is a copy of another file, whose node may still be running."""
        return self._fetch_value("SELECT place FROM cluster") not in ("", self._location)

    def changes(self) -> Iterator[Change]:
        """Yield the file's contents in bounded pages, cancellations first.

        Raises:
            DataFileError: The file is damaged.
        """
        with explain_errors(self._path), self._db:
            self._db.execute("BEGIN")  # one consistent view, even while a node is writing
            unread = self._fetch_value("SELECT count(*) FROM item")
            for _kind, _name, _sequence, value in self._read_items(NO_REPLICA):
                unread -= 1
                yield decode_change(value)
            for row_id, replica, through, checksum in self._db.execute("SELECT * FROM history"):
                _verify(checksum, replica, through)
                for page in self._read_pages(row_id, replica, through):
                    unread -= len(page.entries) + len(page.records) + len(page.resets)
                    yield decode_change(page)
            if unread:
                raise ValueError("some items belong to no replica")

    def _read_pages(self, row_id: int, replica: Replica, through: int) -> Iterator[Delta]:
        """Yield a replica's pages. Their items are parsed JSON, and not validated yet."""
        page = Delta(replica, 0, through, through, entries={}, records=[], resets={})
        previous = 0
        for kind, name, sequence, value in self._read_items(row_id):
            is_full = len(page.entries) + len(page.records) >= MAX_ROWS
            if is_full and sequence > previous:  # items with one sequence must share a page
                yield page._replace(page_end=previous)
                page = Delta(
                    replica, previous, through, through, entries={}, records=[], resets={}
                )
            previous = sequence
            if kind == Kind.RECORD:
                page.records.append(value)
            elif kind == Kind.ENTRY:
                page.entries[name] = value
            else:
                page.resets[name] = value
        yield page

    def _read_items(self, row_id: int) -> Iterator[tuple[str, str, int, Any]]:
        query = "SELECT * FROM item WHERE history = ? ORDER BY sequence"
        for _, kind, name, sequence, text, checksum in self._db.execute(query, [row_id]):
            _verify(checksum, row_id, kind, name, sequence, text)
            yield kind, name, sequence, json.loads(text)

    # Writing

    def save(
        self,
        changes: Iterable[Change],
        garbage: Iterable[Removal] = (),
        metadata: dict[str, Any] | None = None,
    ) -> None:
        """Update the file in one transaction.

        Args:
            changes: Cancellations, and all pages of deltas that continue from `vector`.
            garbage: What to delete first.
            metadata: If given, replaces the node's metadata. It must be serializable as JSON.
        """
        vector = self.vector.copy()
        with self._db:  # commits, or rolls back on an exception
            self._db.execute("BEGIN IMMEDIATE")
            self._delete(garbage)
            vector.update(self._insert(changes))
            if metadata is not None:
                text = to_json([metadata, _checksum(to_json(metadata))])
                self._db.execute("UPDATE cluster SET node = ?, place = ?", [text, self._location])
        self.vector = vector

    def _insert(self, changes: Iterable[Change]) -> dict[Replica, int]:
        """Write changes, and return the last sequence of each replica among them."""
        ends = {}
        rows: list[Row] = []
        for change in changes:
            if isinstance(change, Cancellation):
                rows.append(
                    _make_row(NO_REPLICA, Kind.CANCELLATION, change.storage_key, 1, change)
                )
            else:
                ends[change.replica] = change.through
                rows += _delta_rows(self._row_id(change.replica), change)
            if len(rows) >= MAX_ROWS:
                self._db.execute(SAVE_ITEMS, [to_json(rows)])
                rows.clear()
        if rows:
            self._db.execute(SAVE_ITEMS, [to_json(rows)])
        for replica, through in ends.items():
            checksum = _checksum(replica, through)
            self._db.execute(SAVE_REPLICA, [self._row_id(replica), replica, through, checksum])
        return ends

    def _row_id(self, replica: Replica) -> int:
        """Return a replica's id in this file, assigning one if it is new."""
        if replica not in self._row_ids:
            self._row_ids[replica] = max(self._row_ids.values()) + 1
        return self._row_ids[replica]

    def _delete(self, garbage: Iterable[Removal]) -> None:
        groups: dict[tuple[int, str], list[str | int]] = {}
        for replica, kind, name in garbage:
            if replica in self._row_ids:
                groups.setdefault((self._row_ids[replica], kind.value), []).append(name)
        for group, names in groups.items():
            self._db.execute(DELETE_ITEMS, [*group, to_json(names)])


def _delta_rows(row_id: int, delta: Delta) -> Iterator[Row]:
    for name, (sequence, total) in delta.entries.items():
        yield _make_row(row_id, Kind.ENTRY, name, sequence, (sequence, total))
    for record in delta.records:
        yield _make_row(row_id, Kind.RECORD, record.storage_key, record.sequence, record)
    for name, reset in delta.resets.items():
        yield _make_row(row_id, Kind.RESET, name, reset.sequence, reset)


def _make_row(row_id: int, kind: Kind, name: str | int, sequence: int, value: object) -> Row:
    fields = (row_id, kind.value, name, sequence, to_json(value))
    return (*fields, _checksum(*fields))


def _checksum(*fields: object) -> int:
    return zlib.crc32(ascii(fields).encode())


def _verify(checksum: int, *fields: object) -> None:
    # Files that version 2.1 upgraded in place still have rows whose checksum used repr().
    if checksum != _checksum(*fields) and checksum != zlib.crc32(repr(fields).encode()):
        raise ValueError("checksum mismatch")
