"""Tests for whether a file exists, which do not take a failing disk for a missing file.

Path.exists(), Path.is_file() and their relatives in os.path return False after any error. Use these
functions instead wherever a wrong False does harm. For example, a restore would overwrite the old
data file without keeping it. They raise OSError if the answer is unknown.
"""

import errno
import os
import stat
from pathlib import Path

# With these errors, the system has found that no file has the path.
NO_SUCH_FILE = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENAMETOOLONG)


def exists(path: str | Path, *, follow_symlinks: bool = True) -> bool:
    """Return whether anything has this path. Without `follow_symlinks`, a broken link counts."""
    return _find_status(path, follow_symlinks=follow_symlinks) is not None


def is_file(path: str | Path) -> bool:
    """Return whether a path leads to a regular file."""
    status = _find_status(path, follow_symlinks=True)
    return status is not None and stat.S_ISREG(status.st_mode)


def _find_status(path: str | Path, *, follow_symlinks: bool) -> os.stat_result | None:
    try:
        return os.stat(path, follow_symlinks=follow_symlinks)
    except OSError as error:
        if error.errno in NO_SUCH_FILE:
            return None
        raise
