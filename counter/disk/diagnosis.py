"""Turns an error with a data file into a message that gives the cause and the next step.

An operator who is told that the file is damaged may discard it. So only a failed check is reported
as damage, and never a full disk, a lack of memory or a bug.
"""

import logging
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager

from counter.errors import ConfigError, DamagedFile, DataFileError

log = logging.getLogger("counter.datafile")

# The sqlite3 module has these result codes only since Python 3.11.
SQLITE_CORRUPT = 11
SQLITE_NOTADB = 26


class FailedCheck(Exception):
    """A data file has failed a checksum or a structural check. The message says which one."""


@contextmanager
def explain_errors(path: str, output: str | None = None) -> Iterator[None]:
    """Convert errors in the `with` block into a DataFileError that gives the cause and advice.

    Args:
        path: The data file.
        output: The file that the block writes to, if that is not the data file.
    """
    try:
        yield
    except (DataFileError, ConfigError):
        raise
    except MemoryError as error:
        raise DataFileError(
            f"not enough memory to use {path}; keep the file, and give this process more memory"
        ) from error
    except Exception as error:  # Even after a bug, the node has to report that saving has failed.
        if shows_damage(error):
            raise DamagedFile(f"{path} is damaged ({error})") from error
        if isinstance(error, OSError | sqlite3.OperationalError):
            raise DataFileError(
                f"cannot use {output or path} ({error});"
                " check the path, the free space, and this user's permissions"
            ) from error
        log.exception("unexpected error with the data file: path=%s", path)
        raise DataFileError(
            f"cannot use {path} because of a bug ({error!r}); keep the file, and report this"
        ) from error


def shows_damage(error: Exception) -> bool:
    """Return whether an error means that a file is corrupt, according to our checks or SQLite's."""
    if code := getattr(error, "sqlite_errorcode", None):
        primary_code = code & 0xFF
        return primary_code in (SQLITE_CORRUPT, SQLITE_NOTADB)
    # Python 3.10 has no error codes. There, a plain DatabaseError in practice means one of the two.
    return type(error) in (FailedCheck, sqlite3.DatabaseError)
