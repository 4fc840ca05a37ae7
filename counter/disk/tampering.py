"""Notices when another program deletes, replaces or modifies a data file that is in use.

SQLite does not notice. It would go on committing to a deleted file, and the node would confirm
writes as durable that no restart could load.
"""

import os


class TamperDetector:
    """Checks that a data file and its write-ahead log are as this node left them."""

    def __init__(self, path: str) -> None:
        self._data_path = path
        self._expected: dict[str, os.stat_result] = {}  # By path.

    def start_watching(self) -> None:
        """Take the current state of both files as the expected state. Call this after opening."""
        log_path = f"{os.path.realpath(self._data_path)}-wal"
        self._expected = {path: os.stat(path) for path in (self._data_path, log_path)}

    def find_tampered_file(self, *, after_own_write: bool) -> str | None:
        """Return the path of a file that has been tampered with, or None if both are intact.

        Args:
            after_own_write: Whether this node has written to the files since the previous call. If
                so, a new modification time is expected.
        """
        for path, expected in self._expected.items():
            try:
                actual = os.stat(path)
            except FileNotFoundError:
                return path

            is_replaced = not os.path.samestat(actual, expected)
            is_emptied = path == self._data_path and actual.st_size == 0  # The log may be empty.
            is_modified = not after_own_write and actual.st_mtime_ns != expected.st_mtime_ns
            if is_replaced or is_emptied or is_modified:
                return path

            self._expected[path] = actual
        return None
