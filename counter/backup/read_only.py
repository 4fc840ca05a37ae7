"""Opens a data file for `backup` or `export`, without changing any file in its folder.

SQLite normally writes even for a reader. If a crash has left a journal, it rolls the journal back,
and then deletes any *super-journal* whose path the journal ends with.

Suppose that root runs the nightly backup, and an attacker controls the node's system account. The
attacker could end a journal with the path of another file, and SQLite would delete that file as
root. A node itself never writes such a path.

A read-only connection rolls back nothing. In the two cases where it will not do, we open a private
copy of the file instead:

    1. A crash has left a journal, without which the file is inconsistent.
    2. Another program has switched the file to write-ahead logging (WAL), and has closed it. A
       read-only connection would create FILE-wal and FILE-shm, and could not remove them.

SQLite does roll back the copy's journal, so we first refuse one that names a super-journal.
"""

import os
import shutil
import sqlite3
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from counter.disk import database, sidecars
from counter.errors import DataFileError
from counter.process import paths

# See https://sqlite.org/fileformat.html.
SUPER_JOURNAL_TRAILER = bytes.fromhex("d9d505f920a163d7")
WRITE_VERSION_OFFSET = 18
WAL_VERSION = b"\x02"


@contextmanager
def connect(path: str, scratch_file: Path, timeout_s: float) -> Iterator[sqlite3.Connection]:
    """Yield a connection that reads the last complete save in a data file.

    Args:
        path: The data file, which a node may be using.
        scratch_file: A file from scratch.new_file(). A private copy is named after it, so that
            both are deleted together if the command is killed.
        timeout_s: How long to wait while a node is saving.

    Raises:
        DataFileError: The file's journal names another file.
    """
    with ExitStack() as stack:
        db = None if _is_closed_wal_file(path) else _try_in_place(stack, path, timeout_s)
        if db is None:
            folder = tempfile.TemporaryDirectory(
                prefix=f"{scratch_file.name}-", dir=scratch_file.parent
            )
            copy = _copy_with_logs(path, Path(stack.enter_context(folder)))
            db = stack.enter_context(database.connect(str(copy)))
        yield db


def _is_closed_wal_file(path: str) -> bool:
    with open(path, "rb") as file:
        file.seek(WRITE_VERSION_OFFSET)
        return file.read(1) == WAL_VERSION and not paths.exists(sidecars.beside(path, "shm"))


def _try_in_place(stack: ExitStack, path: str, timeout_s: float) -> sqlite3.Connection | None:
    """Return a connection that `stack` closes, or None if a journal has to be rolled back."""
    try:
        return stack.enter_context(database.connect(path, timeout_s, is_read_only=True))
    except sqlite3.OperationalError as error:
        needs_rollback = error.sqlite_errorcode == sqlite3.SQLITE_READONLY_ROLLBACK
        if needs_rollback and paths.is_file(sidecars.beside(path, "journal")):
            return None
        raise


def _copy_with_logs(path: str, folder: Path) -> Path:
    """Copy a data file into a folder, with its journal or write-ahead log. Return the copy."""
    copy = folder / "data"
    for suffix in "journal", "wal":
        log = sidecars.beside(path, suffix)
        if paths.is_file(log):
            shutil.copyfile(log, f"{copy}-{suffix}")

    # Check the copy, because the journal's owner could change the original after the check.
    if _names_super_journal(Path(f"{copy}-journal")):
        journal = sidecars.beside(path, "journal")
        raise DataFileError(f"{journal} names another file, so no node wrote it; move it aside")
    shutil.copyfile(path, copy)
    return copy


def _names_super_journal(journal: Path) -> bool:
    if not paths.exists(journal):
        return False
    with journal.open("rb") as file:
        size = file.seek(0, os.SEEK_END)
        file.seek(max(0, size - len(SUPER_JOURNAL_TRAILER)))
        return file.read() == SUPER_JOURNAL_TRAILER
