"""Reports how far a slow job has got, such as a backup, or the loading of a large data file.

    with report_progress(print) as tracker:
        for row in tracker.track("loading the counts", rows, total):    # loading the counts: 45%
            ...
        tracker.begin("indexing the counts")                            # indexing the counts: 4 s

A thread does the reporting, because a step may spend many seconds in one call to SQLite.
"""

import contextlib
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field

INTERVAL_S = 2.0  # The time before the first report, and between reports at a terminal.
LOG_INTERVAL_S = 10.0  # The time between reports that go to a file or a pipe.


@dataclass
class Step:
    """One step of a job. `total` is its number of items, or 0 if they cannot be counted."""

    activity: str
    total: int = 0
    done: int = 0
    began_at: float = field(default_factory=time.monotonic)


class Tracker:
    """The current step of a job. Only the job's own thread may change it, so it needs no lock."""

    def __init__(self) -> None:
        self._step = Step("starting")

    def begin(self, activity: str) -> None:
        """Begin a step whose size is unknown."""
        self._step = Step(activity)

    def track[T](self, activity: str, items: Iterable[T], total: int) -> Iterator[T]:
        """Yield `items`, as a step that is done once `total` of them have been consumed."""
        step = self._step = Step(activity, total)
        for item in items:
            yield item
            step.done += 1

    def describe(self) -> str:
        """Return the current activity, with its percentage or else its duration so far."""
        step = self._step
        if step.total:
            return f"{step.activity}: {step.done / step.total:.0%}"
        return f"{step.activity}: {time.monotonic() - step.began_at:.0f} s"


@contextlib.contextmanager
def report_progress(say: Callable[[str], object]) -> Iterator[Tracker]:
    """Call `say` with the progress every few seconds, until the `with` block ends."""
    tracker = Tracker()
    has_ended = threading.Event()
    is_terminal = sys.stderr is not None and sys.stderr.isatty()

    def report() -> None:
        previous = None
        pause_s = INTERVAL_S
        while not has_ended.wait(pause_s):
            # Never repeat a line, or an export would keep writing over the pager that reads it.
            if (description := tracker.describe()) != previous:
                say(description)
            previous = description
            pause_s = INTERVAL_S if is_terminal else LOG_INTERVAL_S

    thread = threading.Thread(target=report, name="progress", daemon=True)
    with contextlib.suppress(RuntimeError):  # At the system's limit on threads, do without reports.
        thread.start()
    try:
        yield tracker
    finally:
        has_ended.set()
        if thread.is_alive():
            thread.join()
