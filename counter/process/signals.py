"""The signals that stop a node or a subcommand, or reload a node's files, on POSIX and Windows."""

import os
import queue
import signal
import sys
import time
from collections.abc import Callable

if sys.platform == "win32":
    STOP_SIGNALS = [signal.SIGINT, signal.SIGBREAK]  # These are Ctrl-C and Ctrl-Break.
    RELOAD_SIGNALS: list[signal.Signals] = []
else:
    STOP_SIGNALS = [signal.SIGINT, signal.SIGTERM]
    RELOAD_SIGNALS = [signal.SIGHUP]

SIGNAL_POLL_S = 0.1  # A signal does not reliably wake the main thread, so that thread polls.
DUPLICATE_SIGNAL_S = 0.2  # timeout(1) and some shells deliver one signal twice in a row.
SIGNAL_EXIT_BASE = 128  # By convention, a process that signal N has killed exits with 128 + N.


class Signals:
    """Receives the signals that stop a node or make it reload its files.

    Signals are queued from the moment this object is created, so none is lost during startup.
    Only the main thread may create and use the object.
    """

    def __init__(self) -> None:
        # Unlike Queue, SimpleQueue is safe to use in a signal handler.
        self._received: queue.SimpleQueue[int] = queue.SimpleQueue()
        self._first_stop_at: float | None = None

        for number in STOP_SIGNALS + RELOAD_SIGNALS:
            signal.signal(number, self._receive)
        _unblock_stop_signals()

    def wait_for_stop(self, on_reload: Callable[[], None]) -> None:
        """Block until a stop signal arrives, and meanwhile call `on_reload` for each SIGHUP."""
        while True:
            try:
                number = self._received.get(timeout=SIGNAL_POLL_S)
            except queue.Empty:
                continue

            if number in STOP_SIGNALS:
                return
            on_reload()

    def _receive(self, number: int, _frame: object) -> None:
        """Queue a signal for wait_for_stop(). A second stop signal ends the process at once."""
        self._received.put(number)
        if number not in STOP_SIGNALS:
            return

        now = time.monotonic()
        if self._first_stop_at is None:
            self._first_stop_at = now
        elif now - self._first_stop_at > DUPLICATE_SIGNAL_S:
            os._exit(SIGNAL_EXIT_BASE + number)


def exit_on_signals(message: str) -> None:
    """Make Ctrl-C, SIGTERM and SIGHUP print a message, and exit with status 1."""
    numbers = [signal.SIGINT, signal.SIGTERM]
    # nohup sets SIGHUP to be ignored, so that the command survives a logout. Do not override that.
    if sys.platform != "win32" and signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:
        numbers.append(signal.SIGHUP)
    for number in numbers:  # sys.exit() unwinds the stack, which deletes any temporary file.
        signal.signal(number, lambda *_: sys.exit(message))
    _unblock_stop_signals()


def _unblock_stop_signals() -> None:
    """Let the stop signals through. Call this once they have a handler.

    In a container, this process may be PID 1, which discards signals that have no handler. So
    deploy/Dockerfile starts it with SIGTERM blocked, which keeps an early signal pending.
    """
    if sys.platform != "win32":
        signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)
