"""Turns an error with a data file into a message that gives the cause and the next step.

An operator who is told that the file is damaged may discard it. So only a failed check is reported
as damage, and never a full disk, a lack of memory, another program's tables or a bug.
"""

import logging
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager

from counter.errors import ConfigError, DamagedFile, DataFileError

log = logging.getLogger("counter.datafile")

MAX_QUOTED_CHARS = 500


class FailedCheck(Exception):
    """A data file has failed a checksum or a structural check. The message says which one."""


class ForeignSchema(Exception):
    """Another program has added to the schema of a data file.

    Args:
        types_by_name: Each addition's name, and whether it is a table, index, view or trigger.
    """

    def __init__(self, types_by_name: dict[str, str]) -> None:
        additions = []
        statements = []
        for name, object_type in types_by_name.items():
            identifier = name.replace('"', '""')
            additions.append(f"{object_type} {name}")
            # Dropping a table also drops its indexes and triggers, hence the IF EXISTS.
            statements.append(f'DROP {object_type.upper()} IF EXISTS "{identifier}";')
        self.additions = _shorten(", ".join(additions))
        self.sql_to_drop = _shorten(" ".join(statements))
        super().__init__(self.additions)


@contextmanager
def explain_errors(path: str, output: str | None = None) -> Iterator[None]:
    """Convert errors in the `with` block into a DataFileError that gives the cause and advice.

    Args:
        path: The data file.
        output: The file that the block writes to, if that is not the data file.
    """
    try:
        yield
    except DataFileError, ConfigError:
        raise
    except ForeignSchema as error:
        raise DataFileError(
            f"another program has changed {path} (it added {error.additions}); keep the file,"
            f" stop that program, and open the file in sqlite3 to run: {error.sql_to_drop}"
        ) from error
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
        return primary_code in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)
    return isinstance(error, FailedCheck)


def _shorten(text: str) -> str:
    return text if len(text) <= MAX_QUOTED_CHARS else f"{text[:MAX_QUOTED_CHARS]}..."
