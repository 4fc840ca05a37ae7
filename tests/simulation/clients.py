"""The clients of a simulated cluster, and the oracle that checks what nodes report.

The oracle remembers every increment individually. Given a node's version vector, it works out
each counter's value by brute force: one copy of each request, minus what resets have erased.
"""

import random
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from math import inf

from counter.crdt.changes import Batch, Change, Delta
from counter.crdt.errors import NotCounted, Reason
from counter.crdt.identifiers import MAX_SEQUENCE, IncrementId, Key, Replica
from counter.crdt.windows import expiry_time, parse_series, resolve_name, without_keep
from counter.store.expiry import MAX_CLOCK_SKEW_S
from counter.store.writes import NO_OPTIONS, Bounds, WriteOptions
from tests.helpers import stored
from tests.simulation import internals
from tests.simulation.network import Network, Node

KEY_WINDOW_S = 100.0

PLAIN_NAMES = list("abcdefgh")
SERIES = "s@30s"
KEEPS = (2, 2, 2, 2, 4)  # each attempt picks one; once a node knows the longer one, it stays
NAMES = [*PLAIN_NAMES, SERIES]
KEYS = [Key(f"key-{ttl_s}-{copy}", ttl_s) for ttl_s in (80, 100, 130) for copy in (1, 2)]
AMOUNTS = (-3, -1, 1, 2, 5)
CONFLICTING_AMOUNT = 7  # not in AMOUNTS, so a conflicting request differs from the original

# Probabilities per request.
RESET_RATE = 0.05
DELETE_RATE = 0.04
KEY_CONFLICT_RATE = 0.2
BOUNDED_RATE = 0.15
PROXY_RETRY_RATE = 0.25
LOST_RESPONSE_RATE = 0.05
HOME_RATE = 0.85  # a session's request goes straight to its home replica


@dataclass(eq=False)
class Request:
    """A client's write, which may be delivered several times and to different nodes.

    Attributes:
        amounts: The amount to add to each counter. For a reset, one counter's new value.
        is_deletion: The reset is of every window of the series.
        sent_at: The virtual time of the first attempt.
        is_withdrawn: The client saw a rejection and advanced its session. A copy that a proxy
            had sent earlier may still have been counted.
        ids: The batch's last id, for each time that a node counted the request.
    """

    amounts: dict[str, int]
    sent_at: float
    is_reset: bool = False
    key: Key | None = None
    options: WriteOptions = NO_OPTIONS
    is_deletion: bool = False
    is_withdrawn: bool = False
    ids: set[IncrementId] = field(default_factory=set)

    @property
    def home(self) -> Replica | None:
        """The home replica of the request's session, or None if it has no session."""
        if self.key is None or not self.key.number:
            return None
        _session_id, home = self.key.text.split("/")
        return home

    @property
    def expires_at(self) -> float:
        """The virtual time until which the request's key lasts at least."""
        return self.sent_at + self.key.ttl_s

    def was_counted_at_home(self, increment_id: IncrementId) -> bool:
        replica, _sequence = increment_id
        return replica == self.home


@dataclass(eq=False)
class Increment:
    """One counter's part of a request, as counted by one node.

    Attributes:
        last_id: The last id of the batch that contains this increment.
        erases: For a reset, the increments that it erases.
        builds_on: For a reset, the earlier resets that all of the node's peers had applied.
    """

    counter: str
    amount: int
    request: Request
    last_id: IncrementId
    erases: set[IncrementId]
    builds_on: set[IncrementId]


class Clients:
    """Sends random requests and retries, and checks the resulting values."""

    def __init__(
        self, network: Network, rng: random.Random, running_nodes: Callable[[], list[Node]]
    ) -> None:
        self._network = network
        self._random = rng
        self._running_nodes = running_nodes
        self._increments: dict[IncrementId, Increment] = {}
        self._keyed: list[Request] = []
        self._idle_sessions: list[Key] = []  # each session's next key

    # The workload.

    def send_plain(self, node: Node | None = None) -> None:
        """Send a request without a key."""
        self._send(self._new_request(), node)

    def send_keyed(self) -> None:
        """Send a request under an unused key, and sometimes a conflicting one."""
        # A node that counts a late retry keeps the key for a TTL from then.
        last_used = {request.key: request.sent_at for request in self._keyed}
        now = self._network.now
        free_keys = [key for key in KEYS if last_used.get(key, -inf) + 2 * key.ttl_s <= now]
        if not free_keys:
            return
        key = self._random.choice(free_keys)
        first_use = next((request for request in self._keyed if request.key == key), None)
        request = self._new_request(key)
        if first_use:
            # Repeat the same operation. The key has expired, so it must count as a new request.
            request.amounts = first_use.amounts
            request.is_reset = first_use.is_reset
            request.is_deletion = first_use.is_deletion
        self._send(request)
        if self._random.random() < KEY_CONFLICT_RATE:
            conflicting = self._new_request(key)
            conflicting.amounts = dict.fromkeys(conflicting.amounts, CONFLICTING_AMOUNT)
            conflicting.is_deletion = False
            self._send(conflicting)

    def retry(self) -> None:
        """Resend a recent request to any node, as a client or a proxy might."""
        cutoff = self._network.now + MAX_CLOCK_SKEW_S  # an older request could count twice
        if recent := [request for request in self._keyed if request.expires_at > cutoff]:
            self._send(self._random.choice(recent))

    def send_in_session(self) -> None:
        """Send one or two requests the way docs/sessions.md tells clients to."""
        rng = self._random
        for _ in range(rng.choice((1, 2))):
            if self._idle_sessions:
                request = self._new_request(self._idle_sessions.pop())
            else:  # a client without a session uses an ordinary key
                request = self._new_request(Key(f"first-{len(self._keyed)}", KEY_WINDOW_S))
            if rng.random() < BOUNDED_RATE:
                request.options = WriteOptions(bounds=Bounds(maximum=10))
            if rng.random() < PROXY_RETRY_RATE:
                self._send(request)  # a proxy gets no response, and silently retries
            home = self._find_home_node(request)
            if home and rng.random() < HOME_RATE:
                increment_id = self._send(request, home)
            else:
                increment_id = self._send(request)
            if rng.random() < LOST_RESPONSE_RATE:
                continue  # the response is lost and the client gives up, ending the session
            self._update_sessions(request, increment_id)

    def reset_everywhere(self) -> None:
        """Reset one counter on all nodes at the same moment."""
        name = self._random.choice([self._random.choice(PLAIN_NAMES), SERIES])
        for node in self._running_nodes():
            value = self._random.choice((0, 10, 10, 20))
            self._send(Request({name: value}, self._network.now, is_reset=True), node)

    def _find_home_node(self, request: Request) -> Node | None:
        """Return the running node that writes to a request's home replica, if there is one."""
        if request.home is None:
            return None
        homes = (
            node for node in self._running_nodes() if node.store.ownership.replica == request.home
        )
        return next(homes, None)

    def _update_sessions(self, request: Request, increment_id: IncrementId | None) -> None:
        """Apply the session rules to a response, which has no id if the request was rejected.

        A session advances if its request was rejected or was counted at home. A request that
        was counted anywhere else starts a new session, whose home is the replica that counted it.
        """
        if increment_id is None:
            if request.home:
                request.is_withdrawn = True
                self._advance_session(request.key)
        elif request.was_counted_at_home(increment_id):
            self._advance_session(request.key)
        else:
            replica, _sequence = increment_id
            self._start_session(home=replica)

    def _advance_session(self, key: Key) -> None:
        self._idle_sessions.append(key._replace(number=key.number + 1))

    def _start_session(self, home: Replica) -> None:
        session_id = f"{len(self._keyed):032x}"  # unique, since the list only grows
        self._idle_sessions.append(Key(f"{session_id}/{home}", KEY_WINDOW_S, number=1))

    def _new_request(self, key: Key | None = None) -> Request:
        rng = self._random
        is_reset = rng.random() < RESET_RATE
        is_deletion = rng.random() < DELETE_RATE
        if is_deletion:
            amounts = {SERIES: 0}
        elif is_reset:
            amounts = {rng.choice(NAMES): rng.choice((0, 0, 10))}
        else:
            names = rng.sample(NAMES, rng.choice((1, 1, 1, 4, 8)))
            amounts = {name: rng.choice(AMOUNTS) for name in names}
        request = Request(amounts, self._network.now, is_reset or is_deletion, key)
        request.is_deletion = is_deletion
        if key:
            self._keyed.append(request)
        return request

    def _send(self, request: Request, node: Node | None = None) -> IncrementId | None:
        """Deliver a request, by default to a random node. Return None if it is rejected."""
        if node is None and (nodes := self._running_nodes()):
            node = self._random.choice(nodes)
        needs_time = request.key is not None or SERIES in request.amounts
        if node is None or (needs_time and not node.has_correct_time):
            return None
        store = node.store
        now = node.now()
        spelling = f"{SERIES}:{self._random.choice(KEEPS)}"
        amounts = {spelling if name == SERIES else name: n for name, n in request.amounts.items()}
        batch = predict_batch(node, request, spelling)
        try:
            if request.is_deletion:
                result = store.resets.delete(spelling, now, request.key)
            elif request.is_reset:
                [(name, value)] = amounts.items()
                result = store.resets.reset(name, value, now, request.key)
            else:
                result = store.increment_many(amounts, now, request.key, request.options)
        except NotCounted as error:
            if error.reason is Reason.KEY_REUSED:
                assert not any(map(store.has_applied, request.ids)), "a retry was not recognized"
            return None
        if result.is_replay:
            assert result.id in request.ids, "a request was mistaken for another"
        else:
            assert not any(map(store.has_applied, request.ids)), "a retry was counted again"
            assert not request.is_reset or result.values == amounts, "a reset failed"
            self._record(node, request, batch, result.id)
            node.push_soon()
        return result.id

    # The oracle.

    def _record(self, node: Node, request: Request, batch: Batch, last_id: IncrementId) -> None:
        """Remember the increments that a node has just created for a request."""
        request.ids.add(last_id)
        stable = internals.stable_vector(node)
        applied = self._applied(node) if request.is_reset else {}
        replica, last = last_id
        for sequence, (counter, amount) in enumerate(batch, last - len(batch) + 1):
            assert (replica, sequence) not in self._increments, "an id was issued twice"
            increment = Increment(counter, amount, request, last_id, set(), set())
            for increment_id, earlier in applied.items():
                if earlier.counter == counter:
                    increment.erases |= {increment_id, *earlier.erases}
                    increment.builds_on |= earlier.builds_on
                    if earlier.request.is_reset and covers(stable, increment_id):
                        increment.builds_on.add(increment_id)
            self._increments[replica, sequence] = increment

    def would_count_twice(self, changes: Iterable[Change]) -> bool:
        """Return whether a file contains a duplicate whose other record may have expired.

        Restoring such a file is outside the exactly-once guarantee.
        """
        deltas = [change for change in changes if isinstance(change, Delta)]
        saved = {(record.replica, record.key) for delta in deltas for record in delta.records}
        for request in self._keyed:
            if len(request.ids) > 1 and request.expires_at < self._network.now:
                if any((replica, request.key.text) in saved for replica, _ in request.ids):
                    return True
        return False

    def check(self, node: Node) -> None:
        """Assert that a node's values follow from the increments that it has applied."""
        applied = self._applied(node)
        unpredictable = unpredictable_counters(applied)
        actual = {
            counter: value
            for counter, value in read_values(node).items()
            if without_keep(counter) not in unpredictable
        }
        values = self._expected_values(node, applied)
        expected = {counter: values[counter] for counter in actual}
        assert actual == expected, f"got {actual}, expected {expected}"

    def _expected_values(
        self, node: Node, applied: Mapping[IncrementId, Increment]
    ) -> Counter[str]:
        """Sum the applied increments that are neither erased nor duplicates, by counter."""
        duplicates = self._duplicates(node)
        erased = {
            increment_id for increment in applied.values() for increment_id in increment.erases
        }
        values: Counter[str] = Counter()
        competing_resets: defaultdict[str, list[IncrementId]] = defaultdict(list)
        for increment_id, increment in applied.items():
            if increment_id in erased or increment.last_id in duplicates:
                continue
            if not increment.request.is_reset:
                values[increment.counter] += increment.amount
            elif increment.amount != 0:  # a reset to 0 erases, but has no value to compete with
                competing_resets[without_keep(increment.counter)].append(increment_id)
        # The remaining resets of a counter are concurrent. The longest retention wins, and then
        # the highest id.
        for ids in competing_resets.values():
            winner = applied[max(ids, key=lambda each: (expiry_time(applied[each].counter), each))]
            values[winner.counter] += winner.amount
        return values

    def _applied(self, node: Node) -> dict[IncrementId, Increment]:
        vector = node.store.vector()
        return {
            increment_id: each
            for increment_id, each in self._increments.items()
            if covers(vector, increment_id)
        }

    def _duplicates(self, node: Node) -> set[IncrementId]:
        """Return the last ids of the batches that must not count on a node."""
        store = node.store
        duplicates: set[IncrementId] = set()
        withdrawn: set[IncrementId] = set()
        for request in self._keyed:
            if len(request.ids) > 1:
                copies = set(filter(store.has_applied, request.ids))
                if copies:
                    # The home's copy is kept, or else the one with the smallest id.
                    home_copies = set(filter(request.was_counted_at_home, copies))
                    kept = min(home_copies or copies)
                    duplicates |= copies - {kept}
            if request.is_withdrawn:
                withdrawn |= request.ids
        if withdrawn:
            # A withdrawn request may count once or not at all, so follow the node's decision.
            cancellations, _ = store.cancellations_after(0, MAX_SEQUENCE)
            cancelled = {each.cancelled for each in cancellations if store.has_applied(each.kept)}
            duplicates |= withdrawn & cancelled
        return duplicates


def predict_batch(node: Node, request: Request, spelling: str) -> Batch:
    """Return the stored names and amounts that a request will write if a node counts it now."""
    series = node.store.copy_series(spelling)
    window = resolve_name(spelling, node.now(), series.keep)
    if request.is_deletion:
        return tuple((name, 0) for name in [*series.names, resolve_name(spelling, at=0)])
    batch = [(window if name == SERIES else name, n) for name, n in request.amounts.items()]
    if request.is_reset and SERIES in request.amounts:
        siblings = [name for name in series.names if without_keep(name) == without_keep(window)]
        batch[:0] = [(name, 0) for name in siblings if name != window]
    return tuple(batch)


def covers(vector: Mapping[Replica, int], increment_id: IncrementId) -> bool:
    """Return whether a version vector includes an id."""
    replica, sequence = increment_id
    return sequence <= vector.get(replica, 0)


def unpredictable_counters(applied: Mapping[IncrementId, Increment]) -> set[str]:
    """Return the counters whose values the oracle cannot derive from the applied increments.

    A reset omits the baselines of earlier resets that all peers have applied. A node that joined
    later can receive it before those resets, and has no defined value until it catches up.
    """
    return {
        without_keep(increment.counter)
        for increment in applied.values()
        if not increment.builds_on <= applied.keys()
    }


def read_values(node: Node) -> dict[str, int]:
    """Return a node's plain counters and, if it knows the time, its readable windows."""
    now = node.now()
    values = {name: node.store.value(name, now) for name in PLAIN_NAMES}
    if node.has_correct_time:
        windows = stored(node.store)
        current = parse_series(SERIES).width.index_at(now)
        for keep in set(KEEPS):
            for index in range(current - keep, current + 1):
                window = f"{SERIES}:{keep}/{index}"
                values[window] = windows.get(window, 0)
    return values
