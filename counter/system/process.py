"""Start-up checks, signal handling and thread supervision."""

import contextlib
import gc
import importlib.util
import logging
import os
import queue
import shutil
import signal
import sys
import threading
import time
from collections.abc import Callable

from counter.system.portability import SIGHUP, unblock_signals

log = logging.getLogger("counter.server")

# Windows never sends SIGTERM. A parent process or a service manager sends Ctrl-Break instead.
STOP_SIGNALS = (signal.SIGINT, getattr(signal, "SIGBREAK", signal.SIGTERM))
DUPLICATE_SIGNAL_S = 0.2  # timeout(1) and some shells deliver a signal twice
POLL_INTERVAL_S = 0.5  # a signal that another thread receives does not wake the main one
MAX_GC_PAUSE_S = 0.02


class Cloned(Exception):
    """Another process has written under this node's identity, so its counts cannot be trusted."""


# These must reach the Supervisor. After a MemoryError, an update may be half applied.
FATAL_ERRORS = (Cloned, MemoryError)


def check_dependencies() -> None:
    """Exit with a one-line hint if a required package is missing."""
    if all(map(importlib.util.find_spec, ("requests", "urllib3"))):
        return
    is_venv = sys.prefix != sys.base_prefix
    if sys.prefix == "/usr" and shutil.which("apt"):  # Debian does not let pip install there
        command = "sudo apt install python3-requests"
    elif shutil.which("uv") and not importlib.util.find_spec("pip"):
        command = f"uv run {sys.argv[0]}"
    elif sys.platform == "win32" and not is_venv and shutil.which("py"):
        command = f"py -{sys.version_info.major}.{sys.version_info.minor} -m pip install requests"
    elif sys.platform == "win32" or is_venv:
        command = f"{sys.executable} -m pip install requests"
    else:
        command = f"{sys.executable} -m venv .venv && . .venv/bin/activate && pip install requests"
    sys.exit(f"requests is not installed; run: {command}")


def exit_on_signals() -> None:
    """Make the stop signals exit immediately.

    By default SIGINT prints a traceback, and PID 1 in a container ignores SIGTERM.
    """
    for number in STOP_SIGNALS:
        signal.signal(number, lambda number, _: os._exit(128 + number))
    unblock_signals(STOP_SIGNALS)  # the container image starts with SIGTERM blocked


class Supervisor:
    """Collects signals and thread failures for the main thread.

    Creating it installs process-wide signal handlers and `threading.excepthook`.
    """

    def __init__(self) -> None:
        self._is_nohup = SIGHUP is not None and signal.getsignal(SIGHUP) == signal.SIG_IGN
        self._events = queue.SimpleQueue[int | BaseException]()  # safe in a signal handler
        threading.excepthook = self._on_crash
        for number in STOP_SIGNALS:
            signal.signal(number, self._on_signal)
        if SIGHUP is not None:
            signal.signal(SIGHUP, self._on_signal)

    def wait(self, reload: Callable[[], None] | None) -> None:
        """Block until a stop signal arrives, or raise the exception that has ended a thread.

        Afterwards, a second signal exits immediately.

        Args:
            reload: Called on SIGHUP. If None, SIGHUP is a stop signal, except under nohup.
        """
        while (number := self._next_signal()) == SIGHUP:
            if reload:
                reload()
            elif not self._is_nohup:
                break
        log.info("stopping: signal=%s", signal.Signals(number).name)
        time.sleep(DUPLICATE_SIGNAL_S)
        exit_on_signals()

    def _next_signal(self) -> int:
        while True:
            with contextlib.suppress(queue.Empty):
                event = self._events.get(timeout=POLL_INTERVAL_S)
                if isinstance(event, BaseException):
                    raise event
                return event

    def _on_signal(self, number: int, _frame: object) -> None:
        self._events.put(number)

    def _on_crash(self, crash: threading.ExceptHookArgs) -> None:
        self._events.put(crash.exc_value or crash.exc_type())


def shorten_gc_pauses() -> None:
    """Exempt the objects that survive a slow garbage collection from later ones.

    A full collection scans every counter, which pauses all threads for half a second per
    million. Reference counting still frees exempt objects, but their cycles leak. That is
    why objects are exempted only when the state has grown enough to make a collection slow.

    This does nothing on free-threaded builds, which have no generations. Their collector visits
    exempt objects too, so every collection would remain slow and leak a few more cycles.
    """
    started_at = 0.0

    def freeze_survivors(phase: str, info: dict[str, int]) -> None:
        nonlocal started_at
        if phase == "start":
            started_at = time.process_time()
        elif info["generation"] == 2 and time.process_time() - started_at >= MAX_GC_PAUSE_S:
            gc.freeze()

    gc.callbacks.append(freeze_survivors)
