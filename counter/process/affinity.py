"""Keeps a busy node on one core, where it serves about 40% more increments.

Only one Python thread runs at a time, and each system call hands the GIL to another thread. If that
thread is on another core, the core has to wake up and refill its caches first. So threads that take
turns anyway are faster if they share a core.

Four times a second, the node checks what share of a core it has used:

    not pinned, above 40%   The node is busy. It pins itself to the core that it is running on.
    pinned, below 80%       Either another process is competing for that core, or the node has time
                            to spare. It unpins itself, so that the system can move it.

Between 40% and 80%, a node thus changes its state at every check. That is deliberate: only by
trying can it find out whether it would fill a core, and each unpinning lets it escape a neighbor.

The option --no-pinning switches all of this off.
"""

import contextlib
import logging
import os
import sys
import time
from pathlib import Path
from typing import NoReturn

log = logging.getLogger("counter.system")

PINNING_INTERVAL_S = 0.25
# These are shares of a core. The first is low because the threads of an unpinned node spend time
# waiting for the GIL.
PIN_ABOVE = 0.4
UNPIN_BELOW = 0.8
CORE_FIELD = 39 - 3  # `processor` is field 39 in proc_pid_stat(5), and field 3 follows the command.


def can_be_pinned() -> bool:
    """Return whether this is Linux, Python has a GIL, and no sandbox forbids pinning.

    This forks the process, so call it before any thread is started.
    """
    if not sys._is_gil_enabled() or sys.platform != "linux":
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
        os.sched_setaffinity(0, os.sched_getaffinity(0))
        exit_code = 0
    finally:
        os._exit(exit_code)  # Whatever happens, the child must not go on to run a second node.


class CorePinner:
    """Applies the rule above to this process. Not thread-safe."""

    def __init__(self) -> None:
        self._checked_at = time.monotonic()
        self._cpu_s = time.process_time()
        self._cores_before_pinning: set[int] | None = None  # None while the node is not pinned
        self._core = 0  # the core to which the node has last pinned itself

    def check(self) -> None:
        """Pin or unpin the process, according to its CPU use since the previous call."""
        now = time.monotonic()
        cpu_s = time.process_time()
        elapsed_s = now - self._checked_at
        used_s = cpu_s - self._cpu_s
        self._checked_at = now
        self._cpu_s = cpu_s

        with contextlib.suppress(OSError):  # A sandbox may lack /proc.
            if self._cores_before_pinning is None:
                if used_s > PIN_ABOVE * elapsed_s:
                    self._pin()
            elif used_s < UNPIN_BELOW * elapsed_s:
                _move_threads({self._core}, to=self._cores_before_pinning)
                self._cores_before_pinning = None

    def _pin(self) -> None:
        self._core = _current_core()
        # The operator may have started the node on only some cores, for example with taskset.
        self._cores_before_pinning = os.sched_getaffinity(0)
        _move_threads(self._cores_before_pinning, to={self._core})


def _current_core() -> int:
    """Return the core on which the system has chosen to run the calling thread."""
    _, _, fields = Path("/proc/thread-self/stat").read_text().rpartition(")")
    return int(fields.split()[CORE_FIELD])


def _move_threads(cores: set[int], *, to: set[int]) -> None:
    """Give a new affinity to each thread whose affinity equals `cores`.

    Any other thread has been moved by an operator, for example with taskset, and stays where it is.
    """
    # A thread that starts during the first pass may inherit the previous cores from its parent.
    # The second pass finds such a thread.
    for _ in range(2):
        for thread_id in os.listdir("/proc/self/task"):
            with contextlib.suppress(OSError):  # The thread may have ended.
                if os.sched_getaffinity(int(thread_id)) == cores:
                    os.sched_setaffinity(int(thread_id), to)
