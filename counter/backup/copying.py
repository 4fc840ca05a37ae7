"""Backing up and restoring a node's data file, which is an SQLite database.

A backup is itself a data file, from which a node can start. Both operations first make a verified
temporary copy, and then give it its final name atomically, so neither leaves a partial file there:

    backup    back_up() copies the data file, even while a node is using it.
    restore   scratch_copy() copies the backup, and install() swaps that copy in for the data file.

A restore also moves away the *sidecars* that are valid only with the old data file: SQLite's
FILE-journal or FILE-wal, and FILE-replica, in which a standalone node saves its writer id.
"""

import errno
import os
import shutil
import sqlite3
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from counter.backup import read_only, scratch
from counter.disk import database, file_format, sidecars, verifying
from counter.disk.diagnosis import FailedCheck, explain_errors, shows_damage
from counter.disk.file_format import Meta
from counter.errors import ConfigError, DataFileError
from counter.process import paths
from counter.process.progress import Tracker

STANDARD_STREAM = "-"  # In place of a file's name, this means standard input or output.
# How long a copy waits for the node to unlock its data file. Each save locks the file, and SQLite
# retries only ten times a second. With durable writes on a slow disk, saves run back to back, so it
# can take many retries to hit a gap between two saves.
WAIT_FOR_NODE_S = 120.0


def back_up(path: str, destination: str, tracker: Tracker | None = None) -> Meta:
    """Write a consistent copy of a data file, which a node may be using, and return its metadata.

    The copy gets its name only once it has been verified, so the destination is either complete or
    does not exist.

    Raises:
        DataFileError: The destination exists or cannot be written, or the data file is unusable.
        ConfigError: The data file was written by another version.
    """
    if os.path.lexists(destination):
        raise DataFileError(f"{destination} exists; give each backup a new name")

    tracker = tracker or Tracker()
    tracker.begin(f"copying {path}")
    folder = Path(destination).parent
    with explain_errors(destination), scratch.new_file(folder) as copy:
        _copy(path, copy, destination)
        _verify(copy, path, tracker)
        tracker.begin(f"writing {destination}")
        meta = _mark_as_copy(copy, name=path)
        _fsync_file(copy)
        _publish(copy, destination)
        _fsync_folder(folder)
    return meta


@contextmanager
def scratch_copy(
    source: str, tracker: Tracker, *, beside: str | None
) -> Iterator[tuple[Path, Meta]]:
    """Yield a verified copy of a data file or of standard input, and the copy's metadata.

    The copy is temporary. It is made in the folder of the data file `beside`, which may be the only
    writable place in a container, or in TMPDIR if `beside` is None. Raises what back_up() raises.
    """
    folder = Path(os.path.realpath(beside)).parent if beside else None
    tracker.begin(f"copying {'standard input' if source == STANDARD_STREAM else source}")
    with scratch.new_file(folder) as copy:
        if source == STANDARD_STREAM:
            name = "the backup"
            _copy_standard_input(copy, name)
        else:
            name = source
            _copy(source, copy, destination=str(copy.parent))
        _verify(copy, name, tracker)
        yield copy, _mark_as_copy(copy, name)


def install(copy: Path, path: str) -> Path | None:
    """Replace the data file at `path` with a scratch_copy(). The caller holds the file's lock.

    The old file and its sidecars are first preserved in a new before-restore-* folder. The data
    file is then replaced by an atomic rename. So even after a crash at any point, a node loads
    either the old counts or the new ones.

    Returns:
        The old data file's new path, or None if there was no data file.
    """
    data = Path(os.path.realpath(path))
    journals = _list_sidecars(path, "journal", "wal")
    old_sidecars = journals + _list_sidecars(path, "replica")
    _fsync_file(copy)

    old_file = _preserve(data, old_sidecars, has_journal=bool(journals))
    if old_file and journals:
        _apply_journal(path)
    for file in old_sidecars:  # SQLite could apply an old journal to the new file, and corrupt it.
        file.unlink(missing_ok=True)
    _fsync_folder(data.parent)

    copy.replace(data)
    _fsync_folder(data.parent)
    return old_file


def refuse_root(path: str) -> None:
    """Raise ConfigError if running as root while the data file `path` belongs to another user.

    A node that runs as that user could not open a file that root had installed. The user could also
    replace the journal with a link, and so trick root into copying any other file.
    If the data file is missing, the owner of its lock file, or else of its folder, is checked.
    """
    if sys.platform == "win32" or os.geteuid() != 0:
        return
    data = Path(os.path.realpath(path))
    exists = partial(paths.exists, follow_symlinks=False)
    nearest = next(filter(exists, [data, sidecars.beside(path, "lock"), *data.parents]))
    for name in Path(path), nearest:  # If `path` is a symlink, check its owner as well.
        if exists(name) and (uid := name.lstat().st_uid) != 0:
            raise ConfigError(
                f"{name} belongs to user {uid}, so run this as that user instead of root."
                " If that user cannot read the backup, use `restore - < FILE`."
                " If the node runs as root, stop it and move its data file aside,"
                " or start it once if it is new"
            )


def _list_sidecars(path: str, *suffixes: str) -> list[Path]:
    """Return those of a data file's sidecars that exist."""
    files = [sidecars.beside(path, suffix) for suffix in suffixes]
    return [file for file in files if paths.exists(file)]


def _preserve(data: Path, old_sidecars: list[Path], *, has_journal: bool) -> Path | None:
    """Duplicate a data file and its sidecars. Return the new path, or None if `data` is missing."""
    if paths.exists(data):
        # A hard link shares its contents with the data file. If there is a journal, make a real
        # copy, or opening the preserved file would apply its journal to the data file as well.
        return _duplicate([data, *old_sidecars], may_link=not has_journal) / data.name
    if old_sidecars:
        _duplicate(old_sidecars, may_link=True)
    return None


def _apply_journal(path: str) -> None:
    """Apply a data file's journal so that it can be deleted, unless the file is beyond repair."""
    with suppress(sqlite3.DatabaseError, FailedCheck), database.connect(path):
        pass  # connect() reads the file, which makes SQLite apply the journal.


def _duplicate(files: list[Path], *, may_link: bool) -> Path:
    """Copy or hard-link some files into a new folder beside them, and return that folder."""
    prefix = time.strftime("before-restore-%Y%m%dT%H%M%SZ-", time.gmtime())
    folder = Path(tempfile.mkdtemp(prefix=prefix, dir=files[0].parent))
    for file in files:
        duplicate = folder / file.name
        if may_link:
            with suppress(OSError):  # Some file systems have no hard links.
                os.link(file, duplicate)
        if not paths.exists(duplicate):
            duplicate.touch(database.PRIVATE_MODE)
            shutil.copyfile(file, duplicate)
            _fsync_file(duplicate)
    _fsync_folder(folder)
    _fsync_folder(folder.parent)
    return folder


def _copy(path: str, copy: Path, destination: str) -> None:
    """Copy a data file into the empty file `copy`. Write errors mention `destination`."""
    with explain_errors(path):
        if Path(path).is_fifo():
            raise DataFileError(f"{path} is a pipe; give - as the file, and use standard input")
        _check_header(path, name=path)
        with (
            read_only.connect(path, copy, WAIT_FOR_NODE_S) as db,
            explain_errors(path, output=destination),
        ):
            # Reading the file blocks the node's saves, so keep this short and skip the fsync.
            # back_up() and install() fsync the copy later.
            db.execute("PRAGMA synchronous = OFF")
            try:
                db.execute("VACUUM INTO ?", [str(copy)])
            except sqlite3.DatabaseError as error:
                # SQLite reports a failed read as corruption too. The integrity check in read_meta()
                # can tell them apart, and raises the more exact error.
                if shows_damage(error):
                    with explain_errors(path):
                        verifying.read_meta(db)
                raise


def _copy_standard_input(copy: Path, name: str) -> None:
    """Copy a backup from standard input into the file `copy`. Errors refer to it as `name`."""
    if sys.stdin is None or sys.stdin.isatty():
        raise DataFileError("standard input has no backup; add < FILE, and use no -t in Docker")
    with explain_errors(str(copy.parent)), copy.open("wb") as file:
        # Check the header first, so that other input cannot fill the disk that a node saves to.
        file.write(sys.stdin.buffer.read(file_format.HEADER.size))
        file.flush()
        _check_header(str(copy), name)
        shutil.copyfileobj(sys.stdin.buffer, file)


def _check_header(path: str, name: str) -> None:
    """Like file_format.check_header(), but without its advice about --data."""
    try:
        file_format.check_header(path)
    except DataFileError:
        advice = "if it is compressed or encrypted, unpack it first"
        raise DataFileError(f"{name} is damaged or is not a data file; {advice}") from None


def _verify(copy: Path, name: str, tracker: Tracker) -> None:
    """Check a copy's integrity. Error messages refer to it as `name`."""
    with explain_errors(name), database.connect(str(copy)) as db:
        verifying.verify(db, tracker)


def _mark_as_copy(copy: Path, name: str) -> Meta:
    """Mark a file as a copy, and return its metadata. Error messages refer to it as `name`.

    A node that loads a marked file ignores the peers listed in it, so that trying out a backup
    does not join the live cluster.
    """
    with explain_errors(name), database.connect(str(copy)) as db:
        return database.mark_as_copy(db)


def _publish(copy: Path, destination: str) -> None:
    """Give a file its final name, unless another program has taken that name in the meantime."""
    try:
        os.link(copy, destination)  # Unlike a rename, this fails if the destination exists.
    except OSError:
        if paths.exists(destination, follow_symlinks=False):
            raise
        copy.rename(destination)  # The file system has no hard links.
    copy.unlink(missing_ok=True)


def _fsync_file(copy: Path) -> None:
    with copy.open("r+b") as file:
        os.fsync(file.fileno())


def _fsync_folder(folder: Path) -> None:
    """Make the names in a folder survive a power failure, where the system supports that."""
    if sys.platform == "win32" or not os.access(folder, os.R_OK):
        return  # The folder cannot be opened, and fsync needs a file descriptor.
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno != errno.EINVAL:  # Some network file systems cannot fsync a folder.
            raise
    finally:
        os.close(descriptor)
