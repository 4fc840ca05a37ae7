"""The thread that takes a new node from joining to ready."""

import logging
import threading

from counter.lifecycle.gossiper import Gossiper
from counter.lifecycle.handoff import Handoff
from counter.lifecycle.joining import JoinProgress
from counter.membership.clocks import CheckedClock
from counter.membership.view import PeerView
from counter.sync.table import SyncTable
from counter.threads import timing
from counter.threads.waiters import Waiters

log = logging.getLogger("counter.server")

POLL_S = 0.02


class Startup:
    """Takes a new node through the steps of joining. Thread-safe.

    1. It looks for its cluster, until it meets a node that has caught up or a moment has passed.
    2. It downloads what its peers have, and asks them for a spare replica. Now it can count.
    3. It waits for the seeds and members that are still silent. Now it has caught up.

    On the way, it compares its clock with those of its peers.
    """

    def __init__(
        self,
        progress: JoinProgress,
        clock: CheckedClock,
        peers: PeerView,
        sync: SyncTable,
        gossip: Gossiper,
        handoff: Handoff,
        waiters: Waiters,
    ) -> None:
        self._progress = progress
        self._clock = clock
        self._peers = peers
        self._sync = sync
        self._gossip = gossip
        self._handoff = handoff
        self._waiters = waiters
        self._is_in_step = False  # whether step 2 is done, for all peers that it has met so far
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

    def accepts_writes(self) -> bool:
        """Return whether the node may count.

        A write before the end of step 2 would start a new replica although a peer has a spare one,
        and would not know the retention of its counter.
        """
        return self._is_in_step or self.has_caught_up()

    @property
    def obstacle(self) -> str:
        """Why the node has not caught up yet."""
        return self._progress.obstacle

    def uptime_s(self) -> float:
        """Return the time since the node started."""
        return timing.monotonic() - self._started_at

    def _run(self) -> None:
        while not self._sync.is_stopping:
            self._advance(self.uptime_s())
            self._waiters.notify()
            if self.has_caught_up() and not self._clock.is_unchecked():
                return
            timing.sleep(POLL_S)

    def _advance(self, elapsed_s: float) -> None:
        knows_cluster = self._progress.knows_cluster(elapsed_s)
        stop_waiting = self._progress.expects_no_more_peers(elapsed_s)
        if knows_cluster or stop_waiting:
            self._clock.check_at_startup(stop_waiting=stop_waiting)
        if self.has_caught_up():
            return
        if not knows_cluster:
            self._gossip.reconnect_to_a_seed()  # a load balancer may have led to a new node
        is_in_step = knows_cluster and not self._progress.is_catching_up()
        is_complete = self._progress.is_complete(elapsed_s)
        if is_complete or (is_in_step and not self._is_in_step):
            self._handoff.ask_for_replica(self._peers.reachable())
        if is_complete:
            self._sync.has_caught_up = True
            log.info("ready: peers=%d", len(self._peers.active()))
            self._gossip.send_heartbeats(self._peers.reachable())  # others may be waiting for us
        self._is_in_step = is_in_step
