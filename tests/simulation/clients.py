"""The clients of a simulated cluster, and the oracle that checks what nodes report.

The oracle remembers every increment individually. Given a node's version vector, it works out
each counter's value by brute force: one copy of each request, minus what resets have erased.
"""

import random
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from counter.crdt.changes import Change, Delta
from counter.crdt.errors import KeyReused, NotCounted
from counter.crdt.identifiers import MAX_SEQUENCE, Dot, Key, SessionKey
from counter.crdt.store import MAX_CLOCK_SKEW_S, NO_BOUNDS, Bounds
from counter.crdt.windows import parse_series, resolve_name
from tests.simulation import internals
from tests.simulation.network import Network, Node

KEY_WINDOW_S = 100.0
RETRY_S = KEY_WINDOW_S - MAX_CLOCK_SKEW_S  # how long a request may be retried

PLAIN_NAMES = list("abcdefgh")
SERIES = "s@30s:2"
NAMES = [*PLAIN_NAMES, SERIES]
KEYS = [f"key-{number}" for number in range(6)]
AMOUNTS = (-3, -1, 1, 2, 5)
CONFLICTING_AMOUNT = 7  # no regular request uses it

# Probabilities per request.
RESET_RATE = 0.05
KEY_CONFLICT_RATE = 0.2
BOUNDED_RATE = 0.15
PROXY_RETRY_RATE = 0.25
LOST_RESPONSE_RATE = 0.05
HOME_RATE = 0.85  # a session's request goes straight to its home replica


@dataclass(eq=False)
class Request:
    """Amounts to add to counters, or one counter's new value."""

    amounts: dict[str, int]
    sent_at: float  # the first attempt
    is_reset: bool = False
    key: Key | None = None
    bounds: Bounds = NO_BOUNDS
    is_withdrawn: bool = False  # the client saw it rejected, but a proxy's copy may count
    dots: set[Dot] = field(default_factory=set)  # one for each time a node counted it

    def is_home(self, dot: Dot) -> bool:
        return isinstance(self.key, SessionKey) and self.key.session.endswith(dot[0])


@dataclass(eq=False)
class Increment:
    """One counter's part of a request, as counted by one node."""

    counter: str
    amount: int
    request: Request
    last_dot: Dot  # of the whole batch
    erases: set[Dot]  # empty unless it is a reset
    builds_on: set[Dot]  # earlier resets that all of the node's peers had applied


class Clients:
    """Sends random requests and retries, and checks the resulting values."""

    def __init__(
        self, network: Network, rng: random.Random, running_nodes: Callable[[], list[Node]]
    ) -> None:
        self._network = network
        self._random = rng
        self._running_nodes = running_nodes
        self._increments: dict[Dot, Increment] = {}
        self._keyed: list[Request] = []
        self._idle_sessions: list[SessionKey] = []  # each session's next key

    # The workload.

    def send_plain(self, node: Node | None = None) -> None:
        """Send a request without a key."""
        self._send(self._new_request(), node)

    def send_keyed(self) -> None:
        """Send a request under an unused key, and sometimes a conflicting one."""
        cutoff = self._network.now - 2 * KEY_WINDOW_S
        in_use = {request.key for request in self._keyed if request.sent_at > cutoff}
        if free := [key for key in KEYS if key not in in_use]:
            request = self._new_request(self._random.choice(free))
            expired = [old for old in self._keyed if old.key == request.key][:-1]
            if expired:  # the same operation again, which must now count as a new request
                request.amounts, request.is_reset = expired[0].amounts, expired[0].is_reset
            self._send(request)
            if self._random.random() < KEY_CONFLICT_RATE:
                conflicting = self._new_request(request.key)
                conflicting.amounts = dict.fromkeys(conflicting.amounts, CONFLICTING_AMOUNT)
                self._send(conflicting)

    def retry(self) -> None:
        """Resend a recent request to any node, as a client or a proxy might."""
        cutoff = self._network.now - RETRY_S
        if recent := [request for request in self._keyed if request.sent_at > cutoff]:
            self._send(self._random.choice(recent))

    def send_in_session(self) -> None:
        """Send one or two requests the way docs/sessions.md tells clients to."""
        rng = self._random
        for _ in range(rng.choice((1, 2))):
            key = self._idle_sessions.pop() if self._idle_sessions else None
            request = self._new_request(key or f"first-{len(self._keyed)}")
            if rng.random() < BOUNDED_RATE:
                request.bounds = Bounds(maximum=10)
            if rng.random() < PROXY_RETRY_RATE:
                self._send(request)  # a proxy gets no response, and silently retries
            nodes = self._running_nodes()
            homes = [node for node in nodes if request.is_home((str(node.store.replica), 0))]
            if homes and rng.random() < HOME_RATE:
                dot = self._send(request, homes[0])
            else:
                dot = self._send(request)
            if rng.random() < LOST_RESPONSE_RATE:
                continue  # the response is lost and the client gives up, ending the session
            if key and (dot is None or request.is_home(dot)):
                request.is_withdrawn = dot is None
                self._idle_sessions.append(key._replace(number=key.number + 1))
            elif dot:
                self._idle_sessions.append(SessionKey(f"{len(self._keyed):032x}/{dot[0]}", 1))

    def reset_everywhere(self) -> None:
        """Reset one counter on all nodes at the same moment."""
        name = self._random.choice(PLAIN_NAMES)
        for node in self._running_nodes():
            value = self._random.choice((0, 10, 10, 20))
            self._send(Request({name: value}, self._network.now, is_reset=True), node)

    def _new_request(self, key: Key | None = None) -> Request:
        rng = self._random
        is_reset = rng.random() < RESET_RATE
        if is_reset:
            amounts = {rng.choice(PLAIN_NAMES): rng.choice((0, 0, 10))}
        else:
            names = rng.sample(NAMES, rng.choice((1, 1, 1, 4, 8)))
            amounts = {name: rng.choice(AMOUNTS) for name in names}
        request = Request(amounts, self._network.now, is_reset, key)
        if key:
            self._keyed.append(request)
        return request

    def _send(self, request: Request, node: Node | None = None) -> Dot | None:
        """Deliver a request, by default to a random node. Return None if it is rejected."""
        if node is None and (nodes := self._running_nodes()):
            node = self._random.choice(nodes)
        needs_time = request.key is not None or SERIES in request.amounts
        if node is None or (needs_time and not node.has_correct_time):
            return None
        store, now = node.store, node.now()
        try:
            if request.is_reset:
                [(name, value)] = request.amounts.items()
                result = store.reset(name, value, now, request.key)
            else:
                result = store.increment_many(request.amounts, now, request.key, request.bounds)
        except KeyReused:
            assert not any(map(store.has_applied, request.dots)), "a retry was not recognized"
            return None
        except NotCounted:
            return None
        if result.is_replay:
            assert result.dot in request.dots, "a request was mistaken for another"
        else:
            assert not any(map(store.has_applied, request.dots)), "a retry was counted again"
            assert not request.is_reset or result.values == request.amounts, "a reset failed"
            self._record(node, request, result.dot)
            node.push_soon()
        return result.dot

    # The oracle.

    def _record(self, node: Node, request: Request, last_dot: Dot) -> None:
        request.dots.add(last_dot)
        erases: set[Dot] = set()
        builds_on: set[Dot] = set()
        if request.is_reset:
            stable = internals.stable_vector(node)
            for dot, earlier in self._applied(node).items():
                if earlier.counter in request.amounts:
                    erases |= {dot, *earlier.erases}
                    builds_on |= earlier.builds_on
                    if earlier.request.is_reset and dot[1] <= stable.get(dot[0], 0):
                        builds_on.add(dot)
        replica, last = last_dot
        first = last - len(request.amounts) + 1
        for sequence, (name, amount) in enumerate(request.amounts.items(), first):
            assert (replica, sequence) not in self._increments, "a dot was issued twice"
            counter = resolve_name(name, node.now())
            increment = Increment(counter, amount, request, last_dot, erases, builds_on)
            self._increments[replica, sequence] = increment

    def would_count_twice(self, changes: Iterable[Change]) -> bool:
        """Return whether a file contains a duplicate whose other record may have expired.

        Restoring such a file is outside the exactly-once guarantee.
        """
        deltas = [change for change in changes if isinstance(change, Delta)]
        saved = {(record.replica, record.key) for delta in deltas for record in delta.records}
        for request in self._keyed:
            if len(request.dots) > 1 and request.sent_at < self._network.now - KEY_WINDOW_S:
                key = request.key.session if isinstance(request.key, SessionKey) else request.key
                if any((replica, key) in saved for replica, _ in request.dots):
                    return True
        return False

    def check(self, node: Node) -> None:
        """Assert that a node's values follow from the increments that it has applied."""
        applied = self._applied(node)
        duplicates = self._duplicates(node)
        actual = read_values(node)
        erased: set[Dot] = set()
        for increment in applied.values():
            if increment.erases:
                erased |= increment.erases
                # Only a node that joined later can lack a reset that this one builds on.
                if not increment.builds_on <= applied.keys():
                    actual.pop(increment.counter, None)

        expected = dict.fromkeys(actual, 0)
        resets = {}
        for dot, increment in applied.items():
            if dot in erased or increment.last_dot in duplicates:
                continue
            if increment.counter in expected and increment.amount:
                if increment.request.is_reset:
                    resets[dot] = (increment.counter, increment.amount)
                else:
                    expected[increment.counter] += increment.amount
        winners = dict(resets[dot] for dot in sorted(resets))
        for counter, value in winners.items():
            expected[counter] += value
        assert actual == expected, f"got {actual}, expected {expected}"

    def _applied(self, node: Node) -> dict[Dot, Increment]:
        vector = node.store.vector()
        increments = self._increments.items()
        return {dot: each for dot, each in increments if dot[1] <= vector.get(dot[0], 0)}

    def _duplicates(self, node: Node) -> set[Dot]:
        """Return the last dots of the batches that must not count on a node."""
        store = node.store
        duplicates: set[Dot] = set()
        withdrawn: set[Dot] = set()
        for request in self._keyed:
            if len(request.dots) > 1:
                dots = sorted(filter(store.has_applied, request.dots))
                # The home's copy is kept, or else the one with the smallest dot.
                dots.sort(key=request.is_home, reverse=True)
                duplicates.update(dots[1:])
            if request.is_withdrawn:
                withdrawn |= request.dots
        if withdrawn:  # these may count once or not at all, so follow the node's decision
            cancellations, _ = store.cancellations_after(0, MAX_SEQUENCE)
            cancelled = {each.cancelled for each in cancellations if store.has_applied(each.kept)}
            duplicates |= withdrawn & cancelled
        return duplicates


def read_values(node: Node) -> dict[str, int]:
    """Return a node's plain counters and, if it knows the time, its readable windows."""
    now = node.now()
    values = {name: node.store.value(name, now) for name in PLAIN_NAMES}
    if node.has_correct_time:
        for start, value in node.store.windows(SERIES, parse_series(SERIES).keep + 1, now):
            values[resolve_name(SERIES, start)] = value
    return values
