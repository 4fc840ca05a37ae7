"""Client-side aggregation for high-volume counts such as page views."""

import collections
import contextlib
import math
import multiprocessing.util
import operator
import os
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import date, datetime, tzinfo

from .names import WindowSpec, split_batch, window_spec
from .results import MayHaveCounted, Refused
from .transport.node import log
from .transport.process import ProcessLocal
from .transport.router import NodeClock

EXIT_TIMEOUT_S = 2.0
RETRY_DELAY_S = 1.0
PERMANENT_STATUSES = {400, 403, 409, 413, 422, 507}  # resending the same batch cannot help
TIME_PROBLEMS = {"/problems/time-in-future", "/problems/window-expired"}

# Sends one batch. It is called as write(amounts, at=..., key=..., deadline=...).
Write = Callable[..., object]


class Buffer:
    """Sums increments in memory and sends them from a background thread.

    Create one with `Counters.buffer`. Sums are retried under an idempotency key, so an outage
    delays them without counting them twice or moving them to a later window. A sum that the
    cluster rejects, for example because its window has expired, is added to `dropped`. A forked
    child starts with an empty buffer.

    The buffer is flushed when the interpreter or a `multiprocessing` child exits. Call `flush`
    yourself where a process ends with `os._exit`, as RQ and Celery workers do.
    """

    def __init__(
        self,
        write: Write,
        clock: NodeClock,
        interval: float,
        capacity: int,
        timeout: float,
        tz: tzinfo | None = None,
    ) -> None:
        if not isinstance(tz, tzinfo | None):  # or else every `add` would fail
            raise TypeError('tz must be a tzinfo, such as zoneinfo.ZoneInfo("Asia/Tokyo")')
        self._sender = ProcessLocal(lambda: Sender(write, clock, interval, capacity, timeout, tz))

    def add(self, name: str, amount: int = 1) -> None:
        """Queue an increment without waiting for the cluster.

        Raises:
            TypeError: `amount` is not an integer.
        """
        # Leave strings alone, because str() turns a member of a string enum into "Class.MEMBER".
        name = name if isinstance(name, str) else str(name)
        self._sender.get().add(name, operator.index(amount))

    @property
    def pending(self) -> dict[str, int]:
        """The amounts that have not been acknowledged yet, by counter name."""
        return self._sender.get().pending()

    @property
    def dropped(self) -> int:
        """The total absolute amount that overflowed the buffer or was rejected.

        Do not add it again: an earlier attempt to send a rejected sum may have been counted.
        """
        return self._sender.get().dropped

    def flush(self, timeout: float = 5.0) -> bool:
        """Send everything added so far, waiting up to `timeout` seconds.

        Returns:
            True if all of it was counted. False if some is still `pending`, or if anything
            was `dropped` since the last completed flush.
        """
        return self._sender.get().flush(timeout)

    def close(self, timeout: float = 5.0) -> bool:
        """Flush the buffer and stop its thread, which a later `add` restarts.

        Returns:
            True if everything was counted within `timeout` seconds, as for `flush`.
        """
        return self._sender.get().close(timeout)

    def __enter__(self) -> "Buffer":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


@dataclass
class Batch:
    """Sums that belong to the same time window, or that have no window.

    Attributes:
        spec: The windows of the batch's counters, or None if they are plain counters.
        first_added: The monotonic time of the first increment.
        last_added: The monotonic time of the latest increment.
        key: The idempotency key of an attempt that may have been counted. Retries reuse it.
        at: The Unix time or local date that selects the window.
        time_was_rejected: A node has rejected `at` once. The batch gets one more attempt, for
            which the clock is synced again unless `key` forces it to repeat the same `at`.
    """

    spec: WindowSpec | None
    first_added: float
    last_added: float
    amounts: dict[str, int] = field(default_factory=dict)
    key: str | None = None
    at: float | date | None = None
    time_was_rejected: bool = False

    def split(self) -> list["Batch"]:
        """Return batches that each fit in one request, omitting sums of zero."""
        amounts = {name: amount for name, amount in self.amounts.items() if amount}
        return [replace(self, amounts=part) for part in split_batch(amounts)]

    def halve(self) -> list["Batch"]:
        """Return two batches with half of the names each."""
        items = list(self.amounts.items())
        return [replace(self, amounts=dict(half)) for half in (items[::2], items[1::2])]


class Sender:
    """The state and thread of a `Buffer` in one process.

    The thread works in rounds: it moves all open batches to the queue, then sends until the
    queue is empty. Queued batches never gain increments, so retrying one is safe.
    """

    def __init__(
        self,
        write: Write,
        clock: NodeClock,
        interval: float,
        capacity: int,
        timeout: float,
        tz: tzinfo | None,
    ) -> None:
        self._write = write
        self._clock = clock
        self._interval = interval
        self._capacity = capacity
        self._timeout = timeout
        self._tz = tz
        self._pid = os.getpid()

        self._changed = threading.Condition()  # guards everything below
        # The batches that still accept increments, by (window spec, window start or local date).
        # Counters without a window share the batch under None.
        self._open: dict[tuple[WindowSpec, int | date] | None, Batch] = {}
        self._open_sums = 0
        self._queue: list[Batch] = []
        self._rounds_started = 0
        self._rounds_finished = 0
        self._flush_round = 0  # a flush is waiting for this round, so it starts without delay
        self._has_sender = False  # a thread is in _run()
        self._stop_when_idle = False
        self._is_overflowing = False
        self._exit_hook: multiprocessing.util.Finalize[None] | None = None
        self._exit_deadline = math.inf
        self._dropped_reported = 0
        self.dropped = 0

    def add(self, name: str, amount: int) -> None:
        """Add to a sum, starting the thread if necessary."""
        now = self._clock.monotonic()
        spec = window_spec(name)
        window = None
        if spec:
            timestamp = now + self._clock.offset
            window = (spec, self._local_date(spec, timestamp) or spec.start(timestamp))
        is_first_drop = False
        with self._changed:
            batch = self._open.get(window) or Batch(spec, first_added=now, last_added=now)
            if name in batch.amounts or self._open_sums < self._capacity:
                self._open[window] = batch
                self._add_to(batch, name, amount, now)
            else:
                self.dropped += abs(amount)
                is_first_drop = not self._is_overflowing
                self._is_overflowing = True
        if is_first_drop:
            log.error("buffer is full, dropping new names: capacity=%d", self._capacity)
        if multiprocessing.util.is_exiting():  # the exit hook may already have run
            self._close_at_exit()

    def pending(self) -> dict[str, int]:
        """Return the open and queued amounts by name."""
        totals: collections.Counter[str] = collections.Counter()
        with self._changed:
            for batch in (*self._queue, *self._open.values()):
                totals.update(batch.amounts)
        return dict(totals)

    def flush(self, timeout: float) -> bool:
        """Wait for everything added so far. Return whether all of it was counted."""
        ends_at = time.monotonic() + timeout
        with self._changed:
            already_reported = self._dropped_reported
            target = self._rounds_started
            if self._open:  # these batches go out in the next round
                target += 1
            self._flush_round = target
            self._changed.notify_all()
            send_inline = not self._has_sender and self._rounds_finished < target
            if send_inline:
                # No thread could be started, so the calling thread acts as the sender and
                # returns once the queue is empty.
                self._has_sender = True
                self._stop_when_idle = True
        if send_inline:
            self._run(ends_at)
        with self._changed:
            remaining = ends_at - time.monotonic()
            if not self._changed.wait_for(lambda: self._rounds_finished >= target, remaining):
                return False
            self._dropped_reported = self.dropped
            return self.dropped == already_reported

    def close(self, timeout: float) -> bool:
        """Flush, and let the thread exit once it has nothing left to send."""
        ends_at = time.monotonic() + timeout
        with self._changed:
            self._stop_when_idle = True
        succeeded = self.flush(timeout)
        with self._changed:
            self._changed.wait_for(lambda: not self._has_sender, ends_at - time.monotonic())
        if pending := self.pending():
            log.warning("buffer closed with unacknowledged increments: amounts=%s", pending)
        return succeeded

    def _local_date(self, spec: WindowSpec, timestamp: float) -> date | None:
        """Return the date in the buffer's time zone, if it has one and dates select windows."""
        if self._tz is None or not spec.is_whole_days:
            return None
        return datetime.fromtimestamp(timestamp, self._tz).date()

    def _close_at_exit(self) -> None:
        with self._changed:
            self._exit_deadline = min(self._exit_deadline, time.monotonic() + EXIT_TIMEOUT_S)
        self.close(self._exit_deadline - time.monotonic())

    def _add_to(self, batch: Batch, name: str, amount: int, now: float) -> None:
        if name not in batch.amounts:
            self._open_sums += 1
            if self._open_sums == 1:
                self._changed.notify_all()
        batch.amounts[name] = batch.amounts.get(name, 0) + amount
        batch.last_added = now
        if not self._has_sender:
            self._start_thread()

    def _start_thread(self) -> None:
        # Unlike an atexit hook, a finalizer also runs when a multiprocessing child exits, and
        # only in the process that registered it.
        if self._exit_hook is None:
            self._exit_hook = multiprocessing.util.Finalize(
                None, self._close_at_exit, exitpriority=0
            )
        self._stop_when_idle = False
        with contextlib.suppress(RuntimeError):  # Python 3.12+ starts no threads at shutdown
            threading.Thread(target=self._run, name="counter-buffer", daemon=True).start()
            self._has_sender = True

    def _run(self, ends_at: float = math.inf) -> None:
        # Under gevent this thread is a greenlet, which survives a fork. The pid check keeps a
        # child from sending its parent's batches.
        while (batch := self._next_batch(ends_at)) and os.getpid() == self._pid:
            try:
                replacements = self._send(batch, min(ends_at, time.monotonic() + self._timeout))
            except Exception as error:  # nothing may kill the thread
                log.warning("retrying batch: names=%d reason=%r", len(batch.amounts), error)
                time.sleep(max(0, min(RETRY_DELAY_S, ends_at - time.monotonic())))
                continue
            with self._changed:
                self._queue = replacements + self._queue[1:]  # `batch` was the head of the queue

    def _next_batch(self, ends_at: float) -> Batch | None:
        """Wait for a batch to send. Return None once closed and empty, or out of time."""
        with self._changed:
            while not self._queue:
                self._finish_round()
                if not self._wait_for_open_batches():
                    break
                self._start_round()
            if self._queue and time.monotonic() < ends_at:
                return self._queue[0]
            if self._exit_hook and not self._queue:
                self._exit_hook.cancel()
                self._exit_hook = None
            self._has_sender = False
            self._changed.notify_all()
            return None

    def _finish_round(self) -> None:
        self._rounds_finished = self._rounds_started
        self._changed.notify_all()

    def _wait_for_open_batches(self) -> bool:
        """Wait until the open batches are due to be sent. Return False once closed and empty."""
        self._changed.wait_for(lambda: self._open or self._stop_when_idle)
        if not self._open:
            return False
        self._changed.wait_for(
            lambda: self._stop_when_idle or self._flush_round > self._rounds_started,
            self._interval,
        )
        return True

    def _start_round(self) -> None:
        self._queue = [part for batch in self._open.values() for part in batch.split()]
        self._open = {}
        self._open_sums = 0
        self._is_overflowing = False
        self._rounds_started += 1

    def _send(self, batch: Batch, ends_at: float) -> list[Batch]:
        """Send a batch, and return those to queue in its place: none if counted or dropped.

        Raises:
            CounterError: The attempt failed, and the same batch should be retried.
        """
        if batch.spec and batch.key is None:  # a retry has to repeat the same time
            self._clock.sync(ends_at, force=batch.time_was_rejected)
            # The midpoint stays inside the window even if the offset has shifted slightly.
            midpoint = (batch.first_added + batch.last_added) / 2 + self._clock.offset
            batch.at = self._local_date(batch.spec, midpoint) or midpoint
        if os.getpid() != self._pid:
            return []  # the process forked during the sync, and the parent sends this batch
        try:
            self._write(
                batch.amounts, at=batch.at, key=batch.key, deadline=ends_at - time.monotonic()
            )
        except MayHaveCounted as error:
            batch.key = error.key
            raise
        except Refused as error:
            if error.status not in PERMANENT_STATUSES:
                raise
            return self._salvage(batch, error)
        return []

    def _salvage(self, batch: Batch, error: Refused) -> list[Batch]:
        """Return the batches to send in place of a rejected one, or [] after dropping it."""
        is_malformed = error.status == 400 and error.type == "about:blank"
        if error.type in TIME_PROBLEMS:
            if not batch.time_was_rejected:
                return [replace(batch, time_was_rejected=True)]
        elif len(batch.amounts) > 1 and (batch.key is None or is_malformed):
            # Bisect to isolate the offending name. The halves get new keys, which is safe only
            # if no node has counted the batch: no attempt was ambiguous, or it is malformed.
            return replace(batch, key=None).halve()
        log.error("dropping rejected increments: amounts=%s reason=%s", batch.amounts, error)
        with self._changed:
            self.dropped += sum(map(abs, batch.amounts.values()))
        return []
