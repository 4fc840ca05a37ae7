"""Spacing out pushes and pulls. Neither pacer has a lock: a race only changes a pause."""

import threading
from math import inf

from counter.membership.view import PeerView
from counter.threads import timing

PAUSE_PER_WRITE_S = 0.002
MAX_PAUSE_PER_PEER_S = 0.025
HOLD_BACK_S = 0.025
PULL_STALL_S = 1.0


class PushPacer:
    """Pauses after each round of pushes, in proportion to the number of writes that it carried.

    A push costs as much CPU time as about twenty client writes. So an occasional write is pushed
    immediately, but a busy node with two peers collects writes for up to 50 ms.
    """

    def __init__(self, peers: PeerView) -> None:
        self._peers = peers
        self._has_writes = threading.Event()
        self._stopped = threading.Event()
        self._writes = 0  # since the last round
        self._pause_ends_at = -inf

    def record_write(self) -> None:
        """Ask for a round of pushes. Call this after the write is in the store."""
        self._writes += 1
        if not self._has_writes.is_set():  # unlike set(), this takes no lock
            self._has_writes.set()

    def wait_for_writes(self) -> bool:
        """Block until it is time for the next round. Return False once stop() has been called."""
        self._has_writes.wait()
        self._stopped.wait(max(0.0, self._pause_ends_at - timing.monotonic()))
        self._has_writes.clear()
        writes, self._writes = self._writes, 0
        max_pause_s = MAX_PAUSE_PER_PEER_S * max(1, len(self._peers.reachable()))
        self._pause_ends_at = timing.monotonic() + min(PAUSE_PER_WRITE_S * writes, max_pause_s)
        return not self._stopped.is_set()

    def hold_back(self) -> None:
        """Lengthen the next pause, which leaves room for the pushes that clients wait for."""
        self._pause_ends_at = max(self._pause_ends_at, timing.monotonic() + HOLD_BACK_S)

    def stop(self) -> None:
        """Make wait_for_writes() return False."""
        self._stopped.set()
        self._has_writes.set()


class PullPacer:
    """Lets one long pull run at full speed, while the others get a page per heartbeat.

    Otherwise a new node would download the same counts from every peer at once. If that pull
    stalls, the next peer to deliver a page takes its place.
    """

    def __init__(self) -> None:
        self._source_id = ""
        self._stalls_at = -inf

    def may_continue(self, peer_id: str) -> bool:
        """Record that a peer has delivered a page, and return whether to ask for the next now."""
        if peer_id != self._source_id and timing.monotonic() < self._stalls_at:
            return False
        self._source_id = peer_id
        self._stalls_at = timing.monotonic() + PULL_STALL_S
        return True
