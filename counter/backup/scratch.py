"""The temporary copies of a data file that backup, restore and export make.

A command that is killed cannot delete its copy, which may have the names of customers who are
erased later. So the next command, or the next start of a node, deletes the abandoned copies.

Neither its age nor a process id shows whether a copy is in use: a restore can wait hours for its
input, and the containers that share a volume each have their own process ids. Instead, a command
locks its copy before creating it, and the OS releases that lock when the command dies.

    counter-scratch-ID         The copy.
    counter-scratch-ID-lock    Its lock; see disk/locking.py.
    counter-scratch-ID-...     Whatever else the command makes for it, such as SQLite's journal.
"""

import logging
import os
import secrets
import shutil
import sqlite3
import sys
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from counter.disk import locking, sidecars
from counter.disk.database import PRIVATE_MODE

log = logging.getLogger("counter.datafile")

PREFIX = "counter-scratch-"
ID_BYTES = 8
# The pattern is exact, so that it cannot match the lock of a data file that has a similar name.
LOCK_PATTERN = PREFIX + "[0-9a-f]" * (2 * ID_BYTES) + "-lock"


@contextmanager
def new_file(folder: Path | None) -> Iterator[Path]:
    """Create an empty private file in a folder or in TMPDIR, and delete it afterwards."""
    copy = Path(folder or tempfile.gettempdir(), PREFIX + secrets.token_hex(ID_BYTES)).absolute()
    try:
        with locking.lock(str(copy)):
            try:
                copy.touch(PRIVATE_MODE, exist_ok=False)
                yield copy
            finally:
                copy.unlink(missing_ok=True)
    finally:
        sidecars.beside(str(copy), "lock").unlink(missing_ok=True)


def remove_abandoned(*, beside: Iterable[str | None]) -> None:
    """Delete this user's abandoned copies in TMPDIR, and in the folders of the given files.

    A folder that cannot be read is skipped, and a copy that cannot be deleted gets a warning.
    """
    locks: set[Path] = set()
    for file in filter(None, beside):
        with suppress(OSError):
            locks.update(Path(os.path.realpath(file)).parent.glob(LOCK_PATTERN))
    with suppress(OSError):
        locks.update(Path(tempfile.gettempdir()).glob(LOCK_PATTERN))

    for lock in locks:
        try:
            _remove_if_abandoned(lock)
        except (OSError, sqlite3.Error) as error:
            # Another process may be deleting the same copy.
            if os.path.lexists(lock) and not isinstance(error, FileNotFoundError):
                log.warning("cannot delete the copy that a killed command has left: %s", error)


def _remove_if_abandoned(lock: Path) -> None:
    copy = lock.with_name(lock.name.removesuffix("-lock"))
    # List the files before testing the lock. A command that is just starting has a lock file that
    # it has not locked yet, so the opposite order could find the copy that it then creates.
    files = {file for file in lock.parent.iterdir() if file.name.startswith(copy.name)} - {lock}
    if not _is_own(lock) or locking.is_locked(str(copy)):
        return

    for file in filter(_is_own, files):
        if file.is_dir():
            shutil.rmtree(file)
        else:
            file.unlink()
    lock.unlink()  # This comes last, so that an interrupted removal is tried again.
    log.info("deleted the copy that a killed command had left: path=%s", copy)


def _is_own(file: Path) -> bool:
    return sys.platform == "win32" or file.lstat().st_uid == os.geteuid()
