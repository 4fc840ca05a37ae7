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
import logging
import os
import sys
import time
from pathlib import Path
from typing import NoReturn

if sys.platform == "linux" and sys.implementation.name == "pypy":
    from counter.process.pypy import sched_getaffinity, sched_setaffinity
elif sys.platform == "linux":
    from os import sched_getaffinity, sched_setaffinity

log = logging.getLogger("counter.system")

PINNING_INTERVAL_S = 0.25
SATURATED = 0.8  # The share of a core from which a node is pinned.
CORE_FIELD = 36  # `processor` in proc_pid_stat(5), counted from the field after the command.


def can_be_pinned() -> bool:
    """Return whether this is Linux, Python has a GIL, and no sandbox forbids pinning.

    This forks the process, so call it before any thread is started.
    """
    has_gil = getattr(sys, "_is_gil_enabled", lambda: True)()
    if not has_gil or sys.platform != "linux":
        return False

    # A sandbox may kill the process that makes the call, as systemd does with the common setting
    # `SystemCallFilter=~@resources`. So a child process tries the call first.
    try:
        child = os.fork()
        if child == 0:
            _try_pinning_and_exit()
        _, status = os.waitpid(child, 0)
    except OSError:
        return False
    if status != 0:
        log.info("a sandbox forbids sched_setaffinity, so this node is a little slower when busy")
    return status == 0


def _try_pinning_and_exit() -> NoReturn:
    exit_code = 1
    try:
        sched_setaffinity(0, sched_getaffinity(0))
        exit_code = 0
    finally:
        os._exit(exit_code)  # Whatever happens, the child must not go on to run a second node.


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

        with contextlib.suppress(OSError):  # A sandbox may lack /proc.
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
