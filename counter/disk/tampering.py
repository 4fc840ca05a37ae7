"""Notices when another program deletes, replaces or modifies a data file that is in use.

SQLite does not notice. It would go on committing to a deleted file, and the node would confirm
writes as durable that no restart could load.
"""

import os


class TamperDetector:
    """Checks that a data file is as this node left it."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._expected = os.stat(path)

    def is_intact(self, *, after_own_write: bool) -> bool:
        """Return whether no other program has changed the file since the previous call.

        Args:
            after_own_write: Whether this node has written to the file since the previous call. If
                so, a new modification time is expected.
        """
        try:
            actual = os.stat(self._path)
        except FileNotFoundError:
            return False

        is_replaced = not os.path.samestat(actual, self._expected)
        is_emptied = actual.st_size == 0
        is_modified = not after_own_write and actual.st_mtime_ns != self._expected.st_mtime_ns
        self._expected = actual
        return not (is_replaced or is_emptied or is_modified)
