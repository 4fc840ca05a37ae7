"""Lets a standalone node reuse its writer id after a graceful restart.

Other nodes hand their ids to a peer when they stop; see crdt/writer_ids.py. A standalone node saves
its id beside its data file, FILE, as the single line of FILE-replica:

    e50886c6-3dfa-8da2 1835029 1798460000123456789 1798460000123456789
    '--- writer id --' '------------ fingerprint of FILE ------------'

A write's UUID is its writer id plus a sequence number. A node that resumed the id with an older
copy of FILE would repeat sequence numbers, and so issue duplicate UUIDs. Therefore the id can be
taken only once, and only if the fingerprint (inode, mtime and ctime) shows that FILE is unchanged.
"""

import logging
import os

from counter.disk import sidecars
from counter.disk.database import PRIVATE_MODE

log = logging.getLogger("counter.datafile")


def save(data_path: str, writer: str) -> None:
    """Save a writer id for the next run. All writes under that id must be in the data file."""
    path = sidecars.beside(data_path, "replica")
    try:
        path.touch(PRIVATE_MODE)
        path.write_text(f"{writer} {_fingerprint(data_path)}", encoding="ascii")
    except OSError as error:
        log.debug(
            "the next start will use a new writer id, which costs memory but no counts;"
            " check the data folder: error=%s",
            error,
        )


def take(data_path: str) -> str | None:
    """Consume the saved writer id. Return None if there is none, or the data file has changed."""
    path = sidecars.beside(data_path, "replica")
    try:
        with path.open("r+", encoding="ascii") as file:
            writer, _, fingerprint = file.read().partition(" ")
            # The id must not reappear after a power failure. Truncate the file before deleting it,
            # because a truncation can be fsynced on every platform, and a deletion cannot.
            file.truncate(0)
            os.fsync(file.fileno())
        path.unlink()
    except OSError, UnicodeError:
        return None  # A new writer id is always safe.
    return writer if fingerprint == _fingerprint(data_path) else None


def _fingerprint(path: str) -> str:
    """Return a string that tells a file from its copies. Even `cp -p` cannot copy the ctime."""
    status = os.stat(path)
    return f"{status.st_ino} {status.st_mtime_ns} {status.st_ctime_ns}"
