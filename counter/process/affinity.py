"""Keeps a saturated node on one core, where it serves about a third more increments.

Only one Python thread runs at a time, and each system call hands the GIL to another thread. If that
thread is on another core, the core has to wake up and refill its caches first. So threads that take
turns anyway are faster if they share a core.

Four times a second, the node checks its CPU use. It is pinned only while that is above 80%:

    100%   The node has more requests than it can serve. It stays on the core that it is on.
    50%    Another process is competing for that core. The node lets go, so the system can move it.
    5%     The node has little to do. It lets go, because there is nothing to gain.

So a neighbor that takes more than a fifth of the core can do so only until the next check.
"""

import contextlib
import os
import sys
import time
from pathlib import Path

from counter.process.threads import Threads

if sys.platform == "linux" and sys.implementation.name == "pypy":
    from counter.process.pypy import sched_getaffinity, sched_setaffinity
elif sys.platform == "linux":
    from os import sched_getaffinity, sched_setaffinity

CHECK_INTERVAL_S = 0.25
SATURATED = 0.8  # The share of a core from which a node is pinned.
CORE_FIELD = 36  # `processor` in proc_pid_stat(5), counted from the field after the command.


def start(threads: Threads) -> None:
    """Start the thread that applies the rule, if this is Linux and Python has a GIL."""
    has_gil = getattr(sys, "_is_gil_enabled", lambda: True)()
    if not has_gil or sys.platform != "linux":
        return
    with contextlib.suppress(OSError):
        # This changes nothing. But if a sandbox kills the process for this call, that must happen
        # at the start, and not on every node at once during the next burst of traffic.
        sched_setaffinity(0, sched_getaffinity(0))
        threads.repeat("affinity", CorePinner().check, pause_s=CHECK_INTERVAL_S)


class CorePinner:
    """Applies the rule above to this process. Not thread-safe."""

    def __init__(self) -> None:
        self._checked_at = time.monotonic()
        self._cpu_s = time.process_time()
        self._cores_before_pinning: set[int] | None = None

    def check(self) -> None:
        """Pin or release the process, according to its CPU use since the previous call."""
        now = time.monotonic()
        cpu_s = time.process_time()
        is_saturated = cpu_s - self._cpu_s > SATURATED * (now - self._checked_at)
        self._checked_at = now
        self._cpu_s = cpu_s

        with contextlib.suppress(OSError):  # A sandbox may lack /proc, or forbid these calls.
            if is_saturated:
                self._pin()
            else:
                self._release()

    def _pin(self) -> None:
        if self._cores_before_pinning is None:
            core = _current_core()
            # The operator may have restricted the node to some cores, for example with taskset.
            self._cores_before_pinning = sched_getaffinity(0)
            _restrict_threads({core})

    def _release(self) -> None:
        if self._cores_before_pinning is not None:
            _restrict_threads(self._cores_before_pinning)
            self._cores_before_pinning = None


def _current_core() -> int:
    """Return the core on which the system has chosen to run the calling thread."""
    _, _, fields = Path("/proc/thread-self/stat").read_text().rpartition(")")
    return int(fields.split()[CORE_FIELD])


def _restrict_threads(cores: set[int]) -> None:
    """Let all threads of this process run only on some cores."""
    # A new thread inherits the cores of its parent, so it may have got the old ones during the
    # first pass. The second pass finds such a thread.
    for _ in range(2):
        for thread_id in os.listdir("/proc/self/task"):
            with contextlib.suppress(OSError):  # The thread may have ended.
                sched_setaffinity(int(thread_id), cores)
