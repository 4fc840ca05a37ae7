"""Background threads: a worker pool and a periodic sweeper."""

import contextlib
import logging
import threading
from collections.abc import Callable, Iterator
from math import inf

from counter.system.logs import ThrottledLog
from counter.system.process import FATAL_ERRORS
from counter.threads import timing

log = logging.getLogger("counter.workers")
throttled_log = ThrottledLog(log, timing.monotonic)

JOIN_TIMEOUT_S = 0.1  # a worker that is waiting for DNS or a hung peer cannot be interrupted


class WorkerPool:
    """Threads that call `task(key)` for submitted keys. Thread-safe.

    Submissions of a waiting key are coalesced, and a key never runs on two workers at once.
    With peers as keys, the queue stays bounded and a hung peer occupies only one worker.

    Args:
        name: The prefix of the thread names.
        size: The maximum number of threads. Each starts when it is first needed.
        task: May block, and may submit its own key again.
    """

    def __init__(self, name: str, size: int, task: Callable[[str], None]) -> None:
        self._name = name
        self._size = size
        self._task = task
        lock = threading.Lock()  # guards the attributes below
        self._has_work = threading.Condition(lock)
        self._task_done = threading.Condition(lock)
        self._threads: list[threading.Thread] = []
        self._due_at: dict[str, float] = {}  # the waiting keys, with their monotonic times
        self._running: set[str] = set()
        self._is_stopped = False

    def submit(self, key: str, delay_s: float = 0.0) -> None:
        """Run the task for a key after a delay, or sooner if it is already due sooner."""
        due_at = timing.monotonic() + delay_s
        with self._has_work:
            if due_at < self._due_at.get(key, inf):
                self._due_at[key] = due_at
                if key not in self._running:  # otherwise its worker will pick it up
                    self._has_work.notify()
            thread = self._add_thread_if_needed()
        if thread:
            self._start(thread)

    def _add_thread_if_needed(self) -> threading.Thread | None:
        """Return a new thread if there are more keys than threads. The caller holds the lock."""
        count = len(self._threads)
        if self._is_stopped or count >= min(self._size, len(self._running.union(self._due_at))):
            return None
        thread = threading.Thread(target=self._work, name=f"{self._name}-{count}", daemon=True)
        self._threads.append(thread)
        return thread

    def _start(self, thread: threading.Thread) -> None:
        try:
            thread.start()
        except RuntimeError:  # the process is out of threads, so the next submit() tries again
            with self._has_work:
                self._threads.remove(thread)
            throttled_log.warning("cannot start a thread: pool=%s", self._name)

    def wait_until_idle(self, timeout_s: float) -> None:
        """Wait until the tasks that are running or due now have finished, or until a timeout."""
        now = timing.monotonic()

        def is_idle() -> bool:
            return not self._running and all(due_at > now for due_at in self._due_at.values())

        with self._task_done:
            self._task_done.wait_for(is_idle, timeout_s)

    def stop(self) -> None:
        """Discard waiting keys and join the threads."""
        with self._has_work:
            self._is_stopped = True
            self._has_work.notify_all()
            threads = self._threads.copy()
        deadline = timing.monotonic() + JOIN_TIMEOUT_S
        for thread in threads:
            if thread.is_alive():  # it may not have been started yet
                thread.join(max(0.0, deadline - timing.monotonic()))

    def _work(self) -> None:
        while (key := self._take()) is not None:
            with _logging_bugs():
                self._task(key)
            with self._task_done:
                self._running.remove(key)
                self._task_done.notify_all()

    def _take(self) -> str | None:
        """Wait for the next key that is due. Return None once the pool is stopped."""
        with self._has_work:
            while not self._is_stopped:
                waiting = [key for key in self._due_at if key not in self._running]
                if not waiting:
                    self._has_work.wait()
                    continue
                key = min(waiting, key=self._due_at.__getitem__)
                remaining_s = self._due_at[key] - timing.monotonic()
                if remaining_s > 0:
                    self._has_work.wait(remaining_s)
                    continue
                del self._due_at[key]
                self._running.add(key)
                if len(waiting) > 1:
                    self._has_work.notify()  # another worker takes over the remaining keys
                return key
            return None


class Sweeper:
    """A thread that calls each of `sweeps` every `interval_s` seconds."""

    def __init__(self, name: str, interval_s: float, *sweeps: Callable[[], None]) -> None:
        self._interval_s = interval_s
        self._sweeps = sweeps
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)

    def start(self) -> None:
        """Start the thread. The first sweep follows after one interval."""
        self._thread.start()

    def stop(self) -> None:
        """Let the current sweep finish and join the thread."""
        self._stopped.set()
        if self._thread.is_alive():
            self._thread.join()

    def _run(self) -> None:
        while not self._stopped.wait(self._interval_s):
            for sweep in self._sweeps:
                with _logging_bugs():
                    sweep()


@contextlib.contextmanager
def _logging_bugs() -> Iterator[None]:
    """Log an exception and continue, because a bug that stopped every node would lose counts."""
    try:
        yield
    except FATAL_ERRORS:
        raise
    except Exception:
        log.exception("background task failed")
