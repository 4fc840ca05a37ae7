"""Clients that race each other with strict writes in a random schedule, and check their order.

Strict writes must be serialized: a node may apply one only if it has all the earlier ones. The
clients order seats under a limit, and keep one global history of the strict writes. Whenever a node
applies another, its version vector must cover that history, and the seats must be within the limit.
"""

import itertools
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from tests.simulation.clients import PROBLEMS
from tests.simulation.network import Network
from tests.simulation.node import Node, Reply
from tests.simulation.oracle import Id, Increment, Oracle

SEATS = "seats"  # Only strict increments change this counter.
OTHER_WRITES = ["POST /increment/other", "POST /reset/other", "DELETE /count/other"]
STRICT_PROBLEMS = {*PROBLEMS, "out-of-bounds", "peers-dead", "peers-late"}


class StrictWrite(NamedTuple):
    id: Id
    seats: int


class StrictClients:
    """Sends strict writes, and checks each one at the moment at which a node applies it.

    Attributes:
        history: The strict writes so far, in order, except those that were lost in a crash.
        stopped_nodes: Nodes that will restart from their data files, so their writes are not lost.
    """

    def __init__(
        self, network: Network, oracle: Oracle, running_nodes: Callable[[], list[Node]]
    ) -> None:
        self.history: list[StrictWrite] = []
        self.stopped_nodes: list[Node] = []
        self._violations: list[str] = []  # An assertion inside a handler would become a 500.
        self._network = network
        self._random = network.rng
        self._oracle = oracle
        self._running_nodes = running_nodes
        self._order_numbers = itertools.count()

    def send(self) -> None:
        """Put a few more seats on sale, and have several callers order them at random nodes."""
        limit = self._count_sold() + self._random.randint(0, 3)
        for _ in range(self._random.randint(2, 5)):
            key = f"order-{next(self._order_numbers)}"
            order = partial(self._order, key, self._network.true_time(), limit)
            for _attempt in range(self._random.choice((1, 1, 2))):
                self._start(order)
        self._start(partial(self._write_other, self._random.choice(OTHER_WRITES)))

    def _start(self, send: Callable[[Node], None]) -> None:
        if nodes := self._running_nodes():
            node = self._random.choice(nodes)
            delay_s = self._random.choice((0, self._random.uniform(0, 10 * self._network.delay_s)))
            self._network.spawn(node, partial(send, node), delay_s)

    def _order(self, key: str, sent_at: float, limit: int, node: Node) -> None:
        def record(write_id: Id) -> None:
            self._oracle.copies[SEATS][key].append(Increment(write_id, 0, 1))
            self._append(node, StrictWrite(write_id, seats=1))
            if self._count_sold() > limit:
                self._violations.append("a limit was exceeded")

        body = {SEATS: {"max": limit}}
        reply = self._request(node, "POST /increments", record, body, key, sent_at)
        if reply.status == 409:
            assert self._oracle.add_up(SEATS, node.store.vector())[0] >= limit, "a seat was free"

    def _write_other(self, request_line: str, node: Node) -> None:
        self._request(node, request_line, lambda id: self._append(node, StrictWrite(id, seats=0)))

    def _request(self, node: Node, line: str, record: Callable[[Id], None], *rest: object) -> Reply:
        """Send a strict write, and check that the status matches what really happened to it."""
        applied = []

        def on_write(uuid: str, is_replay: bool) -> None:
            applied.append(Id.parse(uuid))
            if not is_replay:
                record(applied[0])

        timeout_s = self._random.choice((0.5, 5, 20))
        reply = node.handle(f"{line}?strict=true&timeout={timeout_s}", *rest, on_write=on_write)
        if reply.status not in (200, 202):
            assert reply.problem in STRICT_PROBLEMS
            assert not applied, "a rejected write has counted"
        elif reply.status == 200 and not reply.body.get("durable"):
            nodes = self._network.processes.values()  # one may have crashed since it acknowledged
            copies = [each for each in nodes if applied[0].is_in(each.store.vector())]
            assert len(copies) >= 2, "a confirmed strict write has a single copy"
        return reply

    def _append(self, node: Node, write: StrictWrite) -> None:
        self.drop_lost_writes()
        vector = node.store.vector()
        if not all(earlier.id.is_in(vector) for earlier in self.history):
            self._violations.append("a strict write has missed an earlier one")
        self.history.append(write)

    def drop_lost_writes(self) -> None:
        """Remove from the history the writes that no node has, which later writes cannot see.

        A backup may still bring such a write back, out of order.
        """
        members = [node for node in self._network.alive() if not node.peers.own.has_left]
        vectors = [node.store.vector() for node in members + self.stopped_nodes]
        self.history = [write for write in self.history if any(map(write.id.is_in, vectors))]

    def _count_sold(self) -> int:
        return sum(write.seats for write in self.history)

    def check(self, node: Node) -> None:
        """Assert that strict writes were serialized, and that a node's count of seats is right."""
        assert not self._violations, self._violations[0]
        expected = self._oracle.add_up(SEATS, node.store.vector())[0]
        assert node.count(SEATS) == expected, "a wrong count: seats"
