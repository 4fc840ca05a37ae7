"""Admission control: only a few large writes run at once, and the others queue for a *slot*.

A large batch, or a request with many events, takes tens of milliseconds of CPU time. If a hundred
ran at once, they would share one core, and each would take a hundred times as long. All their
callers would time out and retry, while the node went on with the abandoned requests.

A queue alone is not enough, because a request may get its slot just as its caller gives up. So a
write leaves the queue with a 503, having changed nothing, in three cases:

    1. It has a ?timeout, and has queued for half of that, or for MIN_WAIT_S if that is longer.
    2. It has queued for LONG_WAIT_S, and its caller has disconnected.
    3. The node is stopping.

The first two are called *shedding*. A write without a timeout waits for as long as its caller does,
since that caller may be a script that never retries.

If writes ran in their order of arrival, a flood of patient ones would keep the queue so long that
every write with a short timeout was shed. Likewise, a backlog at /events would crowd out the page
views that buffers send to /increments. So the writes with the same caller, route and timeout form a
*flow*, and the flows take turns.

Sources: "Addressing Cascading Failures", chapter 22 of Site Reliability Engineering (2016), and
RFC 970 for fair queuing.
"""

import contextlib
import math
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from counter.errors import Reason, Rejected, Stopping
from counter.node.access import Grant
from counter.process.clock import Clock
from counter.store.store import Store

MIN_LARGE_BYTES = 1024  # the size of the body from which a write needs a slot

# Threads share the CPU about equally. With fewer slots, syncs and saves take most of it, and with
# more, they fall behind. docs/decisions/0014-admission-control.md has the alternatives.
SLOTS = 3

MIN_WAIT_S = 0.5
# A caller that has closed only its sending side looks disconnected, but still expects a response.
# So the connection is checked only after a wait that is rare unless the node is overloaded.
LONG_WAIT_S = 1.0

OVERLOADED_DETAIL = "this node is overloaded with large writes; retry, or send fewer at a time"

# A caller, a route and a timeout. The timeout is rounded up to seconds, because a client may derive
# it from the time that it has left.
Flow = tuple[Grant, str, int]


@dataclass(frozen=True, eq=False)
class Ticket:
    """A write's place in the queue. `slot_granted` is set once the write may run."""

    flow: Flow
    slot_granted: threading.Event


class AdmissionQueue:
    """The large writes that are running or waiting. Thread-safe.

    Attributes:
        shed_count: How many writes have been shed so far.
    """

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._lock = threading.Lock()  # guards `_tickets`, and changes to `shed_count`
        self._tickets: list[Ticket] = []  # The first SLOTS of them have the slots.
        self.shed_count = 0

    @contextlib.contextmanager
    def slot(
        self, caller: Grant, route: str, timeout_s: float, has_disconnected: Callable[[], bool]
    ) -> Iterator[None]:
        """Wait for a slot, and hold it during a block, which must not wait for a peer or the disk.

        Args:
            caller: The caller's permissions. Tokens with equal permissions are one caller.
            route: "/increments" or "/events".
            timeout_s: The request's ?timeout, or 0 if it has none.
            has_disconnected: Returns whether the caller has closed its connection.

        Raises:
            Rejected: The write has been shed, or this node is stopping. The block has not run.
        """
        max_wait_s = max(timeout_s / 2, MIN_WAIT_S) if timeout_s else math.inf
        flow = (caller, route, math.ceil(timeout_s))
        ticket = Ticket(flow, slot_granted=threading.Event())
        self._add(ticket)
        try:
            self._wait(ticket, max_wait_s, has_disconnected)
            yield
        finally:
            self._remove(ticket)

    def count_waiting(self) -> int:
        """Return how many writes are waiting for a slot."""
        with self._lock:
            return len(self._tickets[SLOTS:])

    def _add(self, ticket: Ticket) -> None:
        with self._lock:
            self._tickets.append(ticket)
            self._assign_slots()

    def _remove(self, ticket: Ticket) -> None:
        with self._lock:
            self._tickets.remove(ticket)
            self._assign_slots()

    def _assign_slots(self) -> None:
        for ticket in self._tickets[:SLOTS]:
            if not ticket.slot_granted.is_set():
                ticket.slot_granted.set()
                self._move_to_back(ticket.flow)

    def _move_to_back(self, flow: Flow) -> None:
        """End a flow's turn, by moving its waiting writes behind all the others."""
        waiting = self._tickets[SLOTS:]
        others = [ticket for ticket in waiting if ticket.flow != flow]
        self._tickets[SLOTS:] = others + [ticket for ticket in waiting if ticket.flow == flow]

    def _wait(
        self, ticket: Ticket, max_wait_s: float, has_disconnected: Callable[[], bool]
    ) -> None:
        """Return once a ticket has a slot, or raise Rejected in the module's three cases."""
        queued_at = self._clock.monotonic()
        waited_s = 0.0
        while not ticket.slot_granted.is_set():
            if waited_s >= max_wait_s:
                raise self._shed()
            ticket.slot_granted.wait(min(max_wait_s - waited_s, LONG_WAIT_S))
            waited_s = self._clock.monotonic() - queued_at

            if self._store.is_closed:
                raise Stopping()
            if waited_s >= LONG_WAIT_S and has_disconnected():
                raise self._shed()

    def _shed(self) -> Rejected:
        """Count a write as shed, and return the error for its caller."""
        with self._lock:
            self.shed_count += 1
        return Rejected(Reason.OVERLOADED, OVERLOADED_DETAIL)
