"""Spacing out pushes and pulls. Neither pacer has a lock: a race only causes an extra message."""

from collections.abc import Callable
from math import inf

from counter.threads import timing
from counter.threads.workers import WorkerPool

DELAY_PER_WRITE_S = 0.002
MAX_DELAY_PER_PEER_S = 0.025
HOLD_BACK_S = 0.025
PULL_STALL_S = 1.0


class PushPacer:
    """Pauses after each round of pushes, in proportion to the number of writes that it carried.

    A push costs as much CPU time as about twenty client writes. A busy node therefore collects
    writes for a moment, while an occasional write is pushed immediately.

    Args:
        push_to_all: Starts a round of pushes, and returns the number of peers.
    """

    def __init__(self, push_to_all: Callable[[], int]) -> None:
        self._push_to_all = push_to_all
        self.timer = WorkerPool("push-timer", 1, lambda _: self._start_round())
        self._writes = 0  # since the last round
        self._pause_ends_at = -inf
        self._is_waiting = False  # whether the timer will start a round, which carries any write

    def record_write(self) -> None:
        """Start a round of pushes now, or once the pause is over."""
        self._writes += 1
        if self._is_waiting:
            return
        remaining_s = self._pause_ends_at - timing.monotonic()
        if remaining_s > 0:
            self._is_waiting = True
            self.timer.submit("round", remaining_s)
        else:
            self._start_round()

    def hold_back(self) -> None:
        """Start no new round for a moment, which leaves room for pushes that clients wait for."""
        self._pause_ends_at = max(self._pause_ends_at, timing.monotonic() + HOLD_BACK_S)

    def _start_round(self) -> None:
        self._is_waiting = False
        writes, self._writes = self._writes, 0
        peer_count = self._push_to_all()
        pause_s = min(DELAY_PER_WRITE_S * writes, MAX_DELAY_PER_PEER_S * max(1, peer_count))
        self._pause_ends_at = timing.monotonic() + pause_s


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
