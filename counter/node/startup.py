"""The thread that takes a new node from joining to ready."""

import threading
from collections.abc import Callable

from counter.cluster.clocks import CheckedClock
from counter.cluster.sync import SyncTable
from counter.node.joining import JoinProgress
from counter.runtime import timing
from counter.runtime.waiters import Waiters

POLL_S = 0.02


class Startup:
    """Waits until the node has caught up and has checked its clock. Thread-safe.

    Args:
        become_ready: Called once the node has caught up. It sets `sync.has_caught_up`.
    """

    def __init__(
        self,
        progress: JoinProgress,
        clock: CheckedClock,
        sync: SyncTable,
        waiters: Waiters,
        become_ready: Callable[[], None],
    ) -> None:
        self._progress = progress
        self._clock = clock
        self._sync = sync
        self._waiters = waiters
        self._become_ready = become_ready
        self._started_at = timing.monotonic()
        self._thread = threading.Thread(target=self._run, name="startup", daemon=True)

    def start(self) -> None:
        """Start the thread. It ends by itself, at the latest when the node begins to stop."""
        self._started_at = timing.monotonic()  # peers cannot find a node before it serves
        self._thread.start()

    def join(self) -> None:
        """Wait for the thread to end."""
        if self._thread.is_alive():
            self._thread.join()

    def has_caught_up(self) -> bool:
        """Return whether the node has the cluster's counts, or has given up waiting for them."""
        return self._sync.has_caught_up

    @property
    def obstacle(self) -> str:
        """Why the node has not caught up yet."""
        return self._progress.obstacle

    def uptime_s(self) -> float:
        """Return the time since the node started."""
        return timing.monotonic() - self._started_at

    def _run(self) -> None:
        while not self._sync.is_stopping:
            progress, elapsed_s = self._progress, self.uptime_s()
            stop_waiting = progress.expects_no_more_peers(elapsed_s)
            if stop_waiting or progress.knows_cluster(elapsed_s):
                self._clock.check_at_startup(stop_waiting=stop_waiting)
            if not self.has_caught_up() and progress.is_complete(elapsed_s):
                self._become_ready()
            self._waiters.notify()
            if self.has_caught_up() and not self._clock.is_unchecked():
                return
            timing.sleep(POLL_S)
