"""Tunes the Python process in which a node runs. None of this affects what the node counts.

Tests that run several nodes in one process leave it out.
"""

import gc
import math
from dataclasses import dataclass

from counter.config import Config
from counter.node.node import Node
from counter.process import interpreter
from counter.process.affinity import PINNING_INTERVAL_S, CorePinner, can_be_pinned
from counter.process.watchdog import WATCHDOG_INTERVAL_S, Watchdog

MAX_GC_OFF_S = 120.0  # How long Python's garbage collector may stay paused while a node joins.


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
        node.threads.spawn("gc-freeze", lambda: exempt_counts_from_gc(node))
        if self.can_pin:
            node.threads.repeat("affinity", CorePinner().check, pause_s=PINNING_INTERVAL_S)


def tune_process(config: Config) -> Tuning:
    """Configure the interpreter. This may fork, so call it before any thread is started.

    It pauses the garbage collector, which would otherwise rescan the counts again and again
    while they load. The caller must call start_threads() on the result, or it stays paused.
    """
    interpreter.tune_interpreter()
    gc.disable()
    return Tuning(can_pin=not config.no_pinning and can_be_pinned())


def exempt_counts_from_gc(node: Node) -> None:
    """Wait until the counts are loaded, and then exempt them from Python's garbage collector.

    A full collection stops all threads while it scans the rows, which takes seconds on a large
    node. gc.freeze() excludes the existing objects from future scans. Rows form no reference
    cycles, so reference counting still frees them when they are deleted.

    tune_process() pauses the collector at startup, so that loading triggers no scans either. This
    function resumes it once the node has joined, a sync has failed, or MAX_GC_OFF_S has passed.
    """
    progress = node.cluster.progress

    def is_done() -> bool:
        return node.cluster.has_joined or node.store.is_closed

    progress.wait_until(lambda: is_done() or node.replicator.failed_syncs, MAX_GC_OFF_S)
    if not is_done():
        gc.enable()  # Failed attempts to join may leave garbage, which must not pile up.
        progress.wait_until(is_done, math.inf)
    gc.freeze()
    gc.enable()
