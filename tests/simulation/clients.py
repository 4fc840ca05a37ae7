"""The clients of a simulated cluster.

They remember what the nodes have acknowledged.  So they know what each node must show: the sum
of the increments that it holds, without those that a reset has erased, and with one increment
for each request.  They ask a node only which increments it holds.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from counter.crdt.changes import Change, Delta
from counter.crdt.errors import NotCounted
from counter.crdt.identifiers import Dot
from counter.crdt.store import IncrementResult
from counter.crdt.windows import parse_series, resolve_name
from tests.simulation.network import Node

KEY_WINDOW_S = 100.0
MARGIN_S = 60.0  # the largest difference between the times of two nodes

PLAIN_NAMES = list("abcdefgh")
SERIES = "s@30s:2"


@dataclass(eq=False)
class Request:
    """Amounts to add to counters, or the new value of one counter."""

    amounts: dict[str, int]  # by name
    is_reset: bool = False
    key: str | None = None  # with a key, the client may repeat the request at any node
    sent_at: float = 0.0  # for the first time
    dots: set[Dot] = field(default_factory=set)  # returned by the nodes that counted it


@dataclass(eq=False)
class Increment:
    """An increment that a node has acknowledged."""

    counter: str
    amount: int
    batch: Dot  # the last increment of the same request
    erased: frozenset[Dot] = frozenset()  # the increments that it erases, if it is a reset


class Clients:
    def __init__(self) -> None:
        self.increments: dict[Dot, Increment] = {}
        self.requests: list[Request] = []  # those with a key

    # Requests.

    def send(self, node: Node, request: Request) -> None:
        """Let a node count a request, and remember its answer.

        The node may refuse the request, as long as it does not know the time.
        """
        needs_time = request.key is not None or SERIES in request.amounts
        if needs_time and not node.has_right_time:
            return
        erased = frozenset[Dot]()
        if request.is_reset:
            erased = self._find_erased(node, request)
        try:
            counted = count(node, request)
        except NotCounted:
            return
        if counted.is_replay:
            assert counted.dot in request.dots, "a request was taken for another"
            return
        if request.is_reset:
            assert counted.values == request.amounts, "a reset has not set the new value"
        if request.key is not None and not request.dots:
            self.requests.append(request)
        request.dots.add(counted.dot)
        self._remember(node, request, counted.dot, erased)
        node.push_soon()

    def _find_erased(self, node: Node, request: Request) -> frozenset[Dot]:
        """Return the increments that a reset erases at a node."""
        ((name, _),) = request.amounts.items()
        counter = resolve_name(name, node.now())
        erased = set()
        for dot, increment in self._held_increments(node).items():
            if increment.counter == counter:
                erased.add(dot)
                erased |= increment.erased  # even if this node does not hold them
        return frozenset(erased)

    def _remember(
        self, node: Node, request: Request, last: Dot, erased: frozenset[Dot]
    ) -> None:
        replica, last_sequence = last
        sequence = last_sequence - len(request.amounts)
        for name, amount in request.amounts.items():
            sequence += 1
            dot = (replica, sequence)
            assert dot not in self.increments, f"{dot} was issued twice"
            counter = resolve_name(name, node.now())
            self.increments[dot] = Increment(counter, amount, last, erased)

    def would_count_twice(self, changes: Iterable[Change], now: float) -> bool:
        """Return whether old changes have a request that nobody can recognize any more.

        Keys are forgotten after a while.  So a file must not bring back a request after that,
        if another node has counted it as well.
        """
        twins = set()
        for request in self.requests:
            if len(request.dots) > 1:
                twins |= request.dots
        for change in changes:
            if isinstance(change, Delta):
                for use in change.uses:
                    if use.dot in twins and now > use.accepted_at + KEY_WINDOW_S:
                        return True
        return False

    # What nodes must show.

    def check(self, node: Node) -> None:
        """Compare the values that a node shows with the increments that it holds."""
        held = self._held_increments(node)
        ignored = self._repetitions(held.keys())
        erased = {dot for increment in held.values() for dot in increment.erased}
        shown = show_values(node)
        expected = dict.fromkeys(shown, 0)
        for dot, increment in held.items():
            is_counted = dot not in erased and increment.batch not in ignored
            if is_counted and increment.counter in expected:
                expected[increment.counter] += increment.amount
        assert shown == expected, f"shown {shown}, expected {expected}"

    def _held_increments(self, node: Node) -> dict[Dot, Increment]:
        vector = node.counter.vector()
        held = {}
        for dot, increment in self.increments.items():
            replica, sequence = dot
            if vector.get(replica, 0) >= sequence:
                held[dot] = increment
        return held

    def _repetitions(self, held: Iterable[Dot]) -> set[Dot]:
        """Return the increments that do not count, because their requests count already."""
        repetitions = set()
        for request in self.requests:
            if len(request.dots) > 1:
                repetitions.update(sorted(request.dots & held)[1:])
        return repetitions


def count(node: Node, request: Request) -> IncrementResult:
    """Call the method of the counter that the API would call for a request."""
    counter = node.counter
    now = node.now()
    if request.is_reset:
        ((name, new_value),) = request.amounts.items()
        return counter.reset(name, new_value, now, request.key)
    return counter.increment_many(request.amounts, now, request.key)


def show_values(node: Node) -> dict[str, int]:
    """Return the values that a node shows: {name of a counter or window: value}.

    Without knowing the time, the node cannot know the current window.
    """
    now = node.now()
    values = {name: node.counter.value(name, now) for name in PLAIN_NAMES}
    if not node.has_right_time:
        return values
    series = parse_series(SERIES)
    for start, value in node.counter.windows(SERIES, series.keep + 1, now):
        values[resolve_name(SERIES, start)] = value
    return values
