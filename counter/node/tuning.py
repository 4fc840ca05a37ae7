"""Tunes the Python process in which a node runs. None of this affects what the node counts.

Tests that run several nodes in one process leave it out.
"""

from dataclasses import dataclass

from counter.config import Config
from counter.node.node import Node
from counter.process import system
from counter.process.affinity import PINNING_INTERVAL_S, CorePinner, can_be_pinned
from counter.process.threads import WATCHDOG_INTERVAL_S, Watchdog


@dataclass(frozen=True)
class Tuning:
    """The part of the tuning that has to wait until the node exists."""

    can_pin: bool

    def start_threads(self, node: Node) -> None:
        """Start the threads that look after the process.

        watchdog    exits the process if starting a thread hangs for lack of memory
        gc-freeze   resumes Python's garbage collector once the counts are loaded
        affinity    pins a busy process to one core, which makes handing over the GIL cheaper
        """
        node.threads.repeat("watchdog", Watchdog().check, pause_s=WATCHDOG_INTERVAL_S)
        node.threads.spawn("gc-freeze", node.exempt_counts_from_gc)
        if self.can_pin:
            node.threads.repeat("affinity", CorePinner().check, pause_s=PINNING_INTERVAL_S)


def tune_process(config: Config) -> Tuning:
    """Configure the interpreter. This may fork, so call it before any thread is started.

    It pauses CPython's garbage collector, which would otherwise rescan the counts again and again
    while they load. The caller must call start_threads() on the result, or it stays paused.
    """
    system.tune_interpreter()
    system.pause_gc()
    return Tuning(can_pin=not config.no_pinning and can_be_pinned())
