"""Claims a data file for one node, so that two nodes never write to the same file.

The lock is held on a second file, FILE-lock, because backups must be able to read the data file
itself. The operating system releases the lock if the process dies.
"""

import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from counter.disk.database import PRIVATE_MODE, check_header
from counter.errors import DataFileError


@contextmanager
def claim(path: str) -> Iterator[None]:
    """Lock a data file for the duration of a `with` block. A missing file is created empty.

    Raises:
        DataFileError: The path is not that of a data file, or another node is using the file.
        ConfigError: The file was written by another version.
    """
    exists = os.path.exists(path)
    has_file_name = bool(os.path.basename(path))
    if not has_file_name or (exists and not os.path.isfile(path)):
        raise DataFileError(f"{path} is not a file; give --data a name such as data/counts.db")

    is_new = not exists or os.path.getsize(path) == 0
    if not is_new:
        check_header(path)

    # The lock file has the longer name. Creating it first means that a name that is too long fails
    # before it leaves an empty data file behind.
    lock_path = Path(f"{os.path.realpath(path)}-lock")
    lock_path.touch(PRIVATE_MODE)
    if is_new:
        Path(path).touch(PRIVATE_MODE)
        os.chmod(path, PRIVATE_MODE)  # touch() does not change the mode of an existing file.

    # An open SQLite transaction serves as the lock, because it works alike on every platform.
    lock = sqlite3.connect(lock_path, timeout=0, check_same_thread=False)
    with closing(lock):
        try:
            lock.executescript("PRAGMA journal_mode = OFF; BEGIN EXCLUSIVE")
        except sqlite3.OperationalError:
            raise DataFileError(f"{path} is in use; give each node a file of its own") from None
        yield
