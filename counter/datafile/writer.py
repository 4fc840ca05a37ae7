"""The thread that saves a running node's changes to its data file.

There is no queue: each transaction saves the difference between the store and the file. A slow
disk makes transactions larger without delaying increments, and all requests that are waiting
for durability share one commit.
"""

import contextlib
import logging
import sqlite3
import threading
import time
from typing import Any, NamedTuple

from counter.config import Config
from counter.crdt.changes import Cancellation, VersionVector
from counter.crdt.identifiers import IncrementId
from counter.datafile.database import (
    DataFile,
    DataFileError,
    DiskError,
    explain_errors,
    lock_data_file,
)
from counter.datafile.members import dump_members, load_members
from counter.membership.view import PeerView
from counter.rpc.messages import Member
from counter.store import CounterStore
from counter.threads.waiters import Waiters

log = logging.getLogger("counter.storage")

COMMIT_INTERVAL_S = 0.05  # the delay between commits, unless a request is waiting for one
IDLE_INTERVAL_S = 30.0  # an idle node still deletes expired rows and checks its file
RETRY_S = 5.0  # the minimum delay after a failure
# Each attempt rereads the whole file, so the delay grows by this multiple of its CPU time.
RETRY_COST_FACTOR = 10


class Status(NamedTuple):
    """The health of the data file.

    Attributes:
        ok: Whether the last transaction succeeded.
        lag_increments: The number of increments that are not known to be in the file.
        lag_s: The time since the file was last up to date.
        error: Why the last transaction failed, if it did.
    """

    ok: bool
    lag_increments: int
    lag_s: float
    error: str | None


class DataWriter:
    """Loads a store from its data file, then keeps the file up to date.

    While the file cannot be written, the node keeps counting in memory and the writer retries.

    Attributes:
        loaded_members: The member list that the previous process saved, if it applies.

    Raises:
        DataFileError, OSError, sqlite3.Error: The file cannot be loaded.
    """

    def __init__(self, config: Config, store: CounterStore, waiters: Waiters) -> None:
        self._config = config
        self._store = store
        self._waiters = waiters
        self._thread = threading.Thread(target=self._run, name="data-writer", daemon=True)
        self._peers: PeerView | None = None
        self._is_stopping = False
        self._dirty = threading.Event()  # set when there are unsaved changes
        self._urgent = threading.Event()  # set when a thread is waiting for the next commit
        self._pending_metadata: dict[str, Any] | None = None

        # After start(), only the writer thread assigns the attributes below. Other threads read
        # them without a lock, because their values are replaced rather than mutated.
        self._saved: VersionVector = {}
        self._saved_metadata: dict[str, Any] | None = None
        self._error: str | None = None
        self._lag_since = time.monotonic()
        self._resources = contextlib.ExitStack()
        try:
            self._load(is_exclusive=False)
        except DiskError as error:
            # Sharing a database takes space on the disk, but reading it alone does not.
            self._load(is_exclusive=True)
            self._fail(str(error))
        self._log_contents("loaded" if store.vector() else "has no counts yet")

    def _load(self, *, is_exclusive: bool) -> None:
        try:
            self._open(is_exclusive=is_exclusive)
            # The store is empty, so its log will start with the file's cancellations.
            self._saved_cancellations = self._merge_file()
            self.loaded_members = self._read_members()
            self._saved = self._file.vector
        except BaseException:
            self._resources.close()
            raise

    def _read_members(self) -> list[Member]:
        # The original of a copied file may still be running. Do not join its cluster uninvited.
        if self._file.is_copy() or self._config.runs_alone:
            return []
        with explain_errors(self._config.data):
            metadata = self._file.read_metadata()
            return load_members(metadata, self._config.peer_timeout, time.time())

    def start(self) -> None:
        """Start the thread that saves changes."""
        self._thread.start()

    def stop(self, timeout_s: float) -> bool:
        """Save the remaining changes and close the file. Return whether it is up to date."""
        self.save_members()
        self._is_stopping = True
        self._dirty.set()
        self._urgent.set()
        self._thread.join(timeout_s)
        if unsaved := self._count_unsaved():
            log.warning("data file is incomplete: file=%s unsaved=%d", self._config.data, unsaved)
        else:
            self._log_contents("saved")
        return not unsaved

    def _log_contents(self, event: str) -> None:
        counters = sum(1 for _ in self._store.copy_counters())  # sizes() omits idle series
        message = f"data file {event}: file=%s counters=%d windows=%d"
        log.info(message, self._config.data, counters, self._store.sizes()["windows"])

    def track_members(self, peers: PeerView) -> None:
        """Save this member list from now on."""
        self._peers = peers
        self.save_members()

    def save_members(self) -> None:
        """Have the member list saved if it has changed. Call this periodically."""
        if self._peers:
            self.set_metadata(dump_members(self._peers, self._config.peer_timeout, time.time()))

    def set_metadata(self, metadata: dict[str, Any]) -> None:
        """Have the next transaction save a JSON object, which the caller must not mutate."""
        if metadata != self._pending_metadata:
            self._pending_metadata = metadata
            self._dirty.set()

    def wait_until_saved(self, increment_id: IncrementId, timeout_s: float) -> bool:
        """Wait for an increment to reach the disk, and return whether it has.

        Returns False immediately while the file is failing.
        """
        replica, sequence = increment_id

        def is_saved() -> bool:
            return self._saved.get(replica, 0) >= sequence

        if self._error is None and not is_saved():
            self._urgent.set()
            self._waiters.wait(lambda: self._error is not None or is_saved(), timeout_s)
        return is_saved()

    def status(self) -> Status:
        """Report whether the file works and how far it lags behind memory."""
        lag = self._count_unsaved()
        lag_s = time.monotonic() - self._lag_since if lag else 0.0
        return Status(self._error is None, lag, lag_s, self._error)

    def _count_unsaved(self) -> int:
        saved = self._saved
        vector = self._store.vector()
        increments = sum(max(0, end - saved.get(replica, 0)) for replica, end in vector.items())
        log_end = self._store.cancellation_summary().end
        return increments + max(0, log_end - self._saved_cancellations)

    def _run(self) -> None:
        while True:
            # Clear the events and subscribe before saving. A change or a stop() that arrives
            # during the transaction then causes another one.
            self._urgent.clear()
            self._dirty.clear()
            self._store.subscriptions.add(self._dirty.set)
            is_last = self._is_stopping
            started_at = time.thread_time()  # excludes any wait for another program's lock
            succeeded = self._try_save()
            if is_last and (not succeeded or self._count_unsaved() == 0):
                break
            if succeeded:
                self._wait_for_changes()
            else:
                cost_s = time.thread_time() - started_at
                self._urgent.wait(RETRY_S + RETRY_COST_FACTOR * cost_s)
        self._resources.close()

    def _wait_for_changes(self) -> None:
        self._urgent.wait(COMMIT_INTERVAL_S)
        if not self._dirty.is_set():
            self._dirty.wait(IDLE_INTERVAL_S)
            self._lag_since = time.monotonic()

    def _try_save(self) -> bool:
        try:
            if self._error is not None:  # the previous failure closed the file
                self._open()
                self._merge_file()
            self._save()
        except (sqlite3.Error, OSError, DataFileError) as error:
            self._fail(str(error))
            return False
        return True

    def _open(self, *, is_exclusive: bool = False) -> None:
        # Drain the removals even if the file stays unusable. Expired rows that remain in the
        # file are harmless, and are deleted after the next restart.
        self._store.checkpoints.discard_removals()
        config = self._config
        self._resources.enter_context(lock_data_file(config.data))
        fsync = config.fsync == "always"
        self._file = DataFile(config.data, config.cluster, fsync, is_exclusive=is_exclusive)
        self._resources.callback(self._file.close)

    def _merge_file(self) -> int:
        """Merge the file into the store, and return how many cancellations it contains."""
        cancellations = 0
        for change in self._file.changes():
            self._store.merge(change)
            cancellations += isinstance(change, Cancellation)
        return cancellations

    def _save(self) -> None:
        started_at = time.monotonic()
        removals, changes, position = self._store.checkpoints.take(
            self._file.vector, self._saved_cancellations
        )
        metadata = self._pending_metadata
        has_new_metadata = metadata is not self._saved_metadata
        self._file.save(changes, removals, metadata if has_new_metadata else None)
        self._file.check_still_linked()
        if self._error is not None:
            log.info("data file recovered: file=%s", self._config.data)
        self._saved = self._file.vector
        self._saved_cancellations = position
        self._saved_metadata = metadata
        self._error = None
        self._lag_since = started_at
        self._waiters.notify()

    def _fail(self, error: str) -> None:
        """Close the file and assume nothing about its contents, since it may be replaced."""
        self._resources.close()
        if self._error is None:
            log.error("data file failing: file=%s error=%s", self._config.data, error)
        self._saved = {}
        self._saved_cancellations = 0
        self._saved_metadata = None
        self._error = error
        self._waiters.notify()
