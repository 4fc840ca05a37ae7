"""Lets a lone node continue its replica after a graceful restart.

Each new replica adds a row to every counter that it increments. In a cluster, a stopping node
therefore hands its replica to a peer; see crdt/ownership.py. A lone node leaves it in FILE-replica:

    e50886c6-3dfa-8da2 1835029 1798460000123456789 1798460000123456789
    '---- replica ---' '------------ fingerprint of FILE ------------'

If an older copy of the data file continued the replica, it would issue the same ids again. So the
replica can be taken only once, and only with the very file that the node has left behind.
"""

import logging
import os
from pathlib import Path

from counter.disk.database import PRIVATE_MODE

log = logging.getLogger("counter.datafile")


def leave_replica(data_path: str, replica: str) -> None:
    """Leave a replica for the next start. The data file must have all of the replica's writes."""
    path = _replica_path(data_path)
    try:
        path.touch(PRIVATE_MODE)
        path.write_text(f"{replica} {_fingerprint(data_path)}", encoding="ascii")
    except OSError as error:
        log.debug("the next start will begin a new replica: error=%s", error)


def take_replica(data_path: str) -> str | None:
    """Return the replica that was left with this very file, if any. No later call will get it."""
    path = _replica_path(data_path)
    try:
        with path.open("r+", encoding="ascii") as file:
            replica, _, fingerprint = file.read().partition(" ")
            # Unlike a deletion, this can be flushed to the disk on every platform.
            file.truncate(0)
            os.fsync(file.fileno())
        path.unlink()
    except (OSError, UnicodeError):
        return None  # Beginning a new replica is always safe.
    return replica if fingerprint == _fingerprint(data_path) else None


def _replica_path(data_path: str) -> Path:
    return Path(f"{os.path.realpath(data_path)}-replica")


def _fingerprint(path: str) -> str:
    """Return a text that differs for any copy of a file. Not even `cp -p` preserves the ctime."""
    status = os.stat(path)
    return f"{status.st_ino} {status.st_mtime_ns} {status.st_ctime_ns}"
