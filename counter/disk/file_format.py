"""The data file's format: its header, its schema, its metadata and its checksums.

A data file is an SQLite database with three tables. Values are stored as JSON, because a count may
exceed SQLite's 64-bit integers.

    rows    The rows of the replicated table (crdt/table.py), such as the counters' subtotals.
    pages   The idempotency records, in compressed batches. These are not SQLite's own pages.
    meta    A single row with everything else; see Meta.

Each row of each table has a CRC, so a damaged file is refused instead of loaded with wrong counts.
But a file can also be a mixture of old and new rows that are each valid, as when SQLite applies an
old journal to a restored backup. To detect that, triggers maintain a sum of CRCs in `meta`.
"""

import re
import struct
import zlib
from collections.abc import Sequence
from typing import NamedTuple

from counter.cluster.protocol import KeepRules, Member, to_json
from counter.crdt.retries.pages import Page
from counter.crdt.table import Row, Vector
from counter.disk.diagnosis import FailedCheck
from counter.errors import ConfigError, DataFileError

APPLICATION_ID = 0x436E7472  # "Cntr" in ASCII.
FORMAT = 8  # since version 4.2
SMALL_PAGE_BYTES = 1024
LARGE_PAGE_BYTES = 4096

# The magic string, user_version and application_id; see https://sqlite.org/fileformat.html.
HEADER = struct.Struct(">16s44xI4xI")
SQLITE_MAGIC = b"SQLite format 3\0"

CREATE_ROWS = "CREATE TABLE rows (slot TEXT PRIMARY KEY, json TEXT, crc INTEGER) WITHOUT ROWID;"
CREATE_ROW_TRIGGERS = """
    CREATE TRIGGER added AFTER INSERT ON rows BEGIN UPDATE meta SET total = total + new.crc; END;
    CREATE TRIGGER removed AFTER DELETE ON rows BEGIN UPDATE meta SET total = total - old.crc; END;
"""
CREATE = f"""
    PRAGMA page_size = {SMALL_PAGE_BYTES};
    BEGIN;
    PRAGMA application_id = {APPLICATION_ID};
    PRAGMA user_version = {FORMAT};
    CREATE TABLE meta (name TEXT PRIMARY KEY, json TEXT, crc INTEGER, total INTEGER) WITHOUT ROWID;
    {CREATE_ROWS}
    {CREATE_ROW_TRIGGERS}
    CREATE TABLE pages (replica TEXT, first_seq INTEGER, summary TEXT, crc INTEGER, data BLOB);
    CREATE UNIQUE INDEX page_order ON pages (replica, first_seq);
    CREATE TRIGGER page_added AFTER INSERT ON pages
        BEGIN UPDATE meta SET total = total + new.crc; END;
    CREATE TRIGGER page_removed AFTER DELETE ON pages
        BEGIN UPDATE meta SET total = total - old.crc; END;
"""
SCHEMA_NAMES = re.findall(r"CREATE (?:TABLE|TRIGGER|UNIQUE INDEX) (\w+)", CREATE)


class Meta(NamedTuple):
    """Everything that a data file holds besides its rows.

    It is stored as a JSON array. Earlier versions ignore extra items, so a new field goes last.

    Attributes:
        cluster: The --cluster option of the node that wrote the file.
        time_zone: The --time-zone option of that node.
        inode: The file's inode number, which tells the original from a copy. Empty in a backup.
        saved_at: The Unix time of the last save. It never decreases, even if the clock is set back.
        trusted_time: The time of the last save, ignoring any recent forward jump of the clock; see
            ClockStepGuard in cluster/clocks.py.
        vector: The version vector of the rows in the file.
        purged: A version vector of the tombstones that have been purged; see crdt/table.py.
        members: The other nodes of the cluster, and this node's own ids; see saved_members.py.
        keep: The --keep rules that were in force.
        clock_time: The unadjusted system time of the last save, or 0 if version 4 wrote the file.
        warnings: Why the node may have lacked some of the cluster's writes. A backup reports these.
        are_options_binding: Whether `cluster` and `time_zone` must stay; see saved_options.py.
        have_options_changed: Whether the file has ever had another `cluster` or `time_zone`.
    """

    cluster: str
    time_zone: str
    inode: str
    saved_at: float
    trusted_time: float
    vector: Vector
    purged: Vector
    members: list[Member]
    keep: KeepRules
    clock_time: float = 0.0
    warnings: Sequence[str] = ()
    are_options_binding: bool = True
    have_options_changed: bool = False


def check_header(path: str) -> None:
    """Check that `path` is a data file in the current format, without opening it in SQLite.

    SQLite may modify a database just by opening it, and an unrelated file must be left untouched.

    Raises:
        DataFileError: The file is not a data file.
        ConfigError: The file was written by an earlier or a later version.
    """
    with open(path, "rb") as file:
        header = file.read(HEADER.size)
    magic, version, application_id = HEADER.unpack(header.ljust(HEADER.size))

    if magic != SQLITE_MAGIC or application_id != APPLICATION_ID:
        raise DataFileError(f"{path} is damaged or is not a data file; give --data another file")
    if version < FORMAT:
        problem = f"{path} has format {version}, from a version before 4.2"
        raise ConfigError(f"{problem}; convert it as docs/old-data-files.md describes")
    if version > FORMAT:
        raise ConfigError(f"{path} is from a later version; upgrade this node")


# Checksums


def encode_row(row: Row) -> tuple[str, str, int]:
    """Return the columns of the table `rows`."""
    return encode(to_json(row.key), [row.version, row.seq, row.writer, row.value])


def encode(key: str, value: object) -> tuple[str, str, int]:
    """Return a key, its value as JSON, and the checksum of both."""
    text = to_json(value)
    return key, text, _checksum(key, text)


def encode_page(page: Page) -> tuple[str, int, str, int, bytes]:
    """Return the columns of the table `pages`."""
    summary = to_json(page.summary)
    crc = page_checksum(summary, page.data)
    return page.seqs.writer, page.seqs.first, summary, crc, page.data


def verify_checksum(crc: int, key: str, text: str) -> None:
    """Raise FailedCheck unless `crc` is the checksum that encode() gave this key and JSON."""
    if crc != _checksum(key, text):
        raise FailedCheck("wrong checksum")


def _checksum(key: str, text: str) -> int:
    return zlib.crc32(f"{key}{text}".encode())


def page_checksum(summary: str, data: bytes) -> int:
    return zlib.crc32(f"{summary}".encode() + data)
