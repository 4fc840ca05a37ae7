"""The thread that saves the changes of a counter to its data file.

There is no queue.  The thread compares the vectors of the counter and of the file, and saves
the difference.  So if the disk is slow, the transactions get larger, but clients that count do
not wait.  A thousand clients that wait for the disk all wait for the same transaction.
"""

import json
import logging
import sqlite3
import threading
import time
from typing import Any, NamedTuple

from counter.crdt.changes import VersionVector
from counter.crdt.identifiers import Dot
from counter.crdt.store import CounterStore
from counter.runtime.config import Config
from counter.runtime.waiters import Waiters
from counter.storage.datafile import DataFile, DataFileError, lock_file

log = logging.getLogger("counter.store")

PAUSE_S = 0.05  # between two transactions, unless a client waits for the disk
RETRY_S = 5.0  # at least, after a transaction has failed
FORGET_INTERVAL_S = 30.0


class Status(NamedTuple):
    """The state of the data file, for operators."""

    ok: bool  # the latest transaction has succeeded
    lag_increments: int  # increments that are in memory, but not in the file
    lag_s: float  # for how long there have been any
    error: str | None  # of the latest transaction


class DataWriter:
    """Load a counter from its data file, and save its changes there.

    Raises DataFileError, OSError or sqlite3.Error if the file cannot be used at the start.
    If it fails later, the node continues without it, and the store tries again.
    """

    def __init__(self, config: Config, counter: CounterStore, waiters: Waiters) -> None:
        self._config = config
        self._counter = counter
        self._waiters = waiters
        self._thread = threading.Thread(target=self._run, name="store", daemon=True)
        self._is_stopping = False
        self._has_changed = threading.Event()  # the counter has changes that are not saved
        self._is_urgent = threading.Event()  # a client waits for the disk, or the node stops

        self._open()
        self.metadata, self.is_copy = self.file.read_metadata()
        self._new_metadata = ""
        # Only the thread writes these attributes.  Others may read them without a lock, as
        # vectors are replaced and never changed.
        self._saved: VersionVector = self.file.vector
        self._error: str | None = None  # of the latest transaction
        self._lag_since = time.monotonic()

    def _open(self) -> None:
        """Open the file, and merge its changes into the counter.

        This also finds damage, so it happens again whenever the file has failed.
        """
        config = self._config
        self._locked_file = lock_file(config.data)  # the former one may have been moved
        # After start(), only the thread may use this file.
        self.file = DataFile(config.data, config.cluster, config.fsync == "always")
        for change in self.file.changes():
            self._counter.merge(change)

    def set_metadata(self, metadata: dict[str, Any]) -> None:
        """Save metadata with the next transaction."""
        self._new_metadata = json.dumps(metadata)
        self._has_changed.set()

    def start(self) -> None:
        self._thread.start()

    def stop(self, timeout_s: float) -> bool:
        """Save the last changes.  Returns whether the file has all of them."""
        self._is_stopping = True
        self._has_changed.set()
        self._is_urgent.set()
        self._thread.join(timeout_s)
        self._locked_file.close()
        return self._count_unsaved() == 0

    def wait_until_saved(self, dot: Dot, timeout_s: float) -> bool:
        """Wait until an increment is on the disk, and return whether it is.

        While the file is failing, this method returns False at once.
        """
        replica, sequence = dot

        def is_done() -> bool:
            return self._error is not None or self._saved.get(replica, 0) >= sequence

        if not is_done():
            self._is_urgent.set()
            self._waiters.wait(is_done, timeout_s)
        return self._saved.get(replica, 0) >= sequence

    def status(self) -> Status:
        lag = self._count_unsaved()
        lag_s = 0.0
        if lag > 0:
            lag_s = time.monotonic() - self._lag_since
        return Status(self._error is None, lag, lag_s, error=self._error)

    def _count_unsaved(self) -> int:
        """Return how many increments are in memory, but not in the file.

        The file may have more than the memory, after renew_if_cloned().
        """
        saved = self._saved
        lag = 0
        for name, through in self._counter.contents().items():
            lag += max(0, through - saved.get(name, 0))
        return lag

    # The thread.

    def _run(self) -> None:
        forget_at = time.monotonic() + FORGET_INTERVAL_S
        while True:
            began = time.monotonic()
            pause_s = PAUSE_S
            try:
                self._save()
                if time.monotonic() >= forget_at:
                    self.file.forget(*self._counter.forgotten())
                    forget_at = time.monotonic() + FORGET_INTERVAL_S
            except (sqlite3.Error, OSError, DataFileError) as error:
                self._fail(str(error))
                # Each attempt reads the whole file again, which may take long.
                pause_s = RETRY_S + 10 * (time.monotonic() - began)
            if self._is_stopping and (self._error or self._count_unsaved() == 0):
                break
            self._is_urgent.wait(pause_s)
            self._is_urgent.clear()
            self._wait_for_changes()
        self.file.close()

    def _wait_for_changes(self) -> None:
        self._has_changed.clear()
        self._counter.subscribe(self._has_changed.set)
        if self._error is not None or self._is_stopping:
            return
        if self._count_unsaved() == 0:
            self._has_changed.wait(FORGET_INTERVAL_S)
            self._lag_since = time.monotonic()

    def _save(self) -> None:
        """Save all changes that the file does not have.  Opens it again after an error.

        If there are none, this still finds out whether the file can be written to.
        """
        began = time.monotonic()
        if self._error is not None:
            self._open()
        changes = self._counter.changes_since(self.file.vector)
        if self._new_metadata:
            self.file.replace_node(self._new_metadata)
        self.file.save(changes)
        self.file.check_place()
        if self._error is not None:
            log.info("data file works again: file=%s", self._config.data)
        self._saved = self.file.vector
        self._error = None
        self._lag_since = began
        self._waiters.notify()

    def _fail(self, error: str) -> None:
        """Close the file.  Only the first of several errors in a row is logged."""
        self.file.close()
        self._locked_file.close()
        if self._error is None:
            log.error("data file failing: file=%s error=%s", self._config.data, error)
        self._saved = {}
        self._error = error
        self._waiters.notify()
