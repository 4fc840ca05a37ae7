"""The clients of a simulated cluster, and the oracle that checks what nodes report.

The oracle remembers every request. Given a node's version vector, it works out each count by brute
force: one copy of each request that the node has applied, unless a deletion had seen it.
tests/crdt/test_convergence.py does the same for stores, with more kinds of write.
"""

import random
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from counter.crdt.table import Vector, WriteId
from tests.simulation.network import Network
from tests.simulation.node import Node

KEY_TTL_S = 100.0

WINDOW_S, KEEP = 30, 2
SERIES = f"s@{WINDOW_S}s"
KEEP_RULE = f"@{WINDOW_S}s={KEEP}"
NEVER_DELETED = ["a", "b", "c", SERIES]
SOMETIMES_DELETED = ["x", "y"]  # without keys, since a retry of an erased request may count or not
AMOUNTS = (-3, -1, 1, 2, 5)


@dataclass(eq=False)
class Request:
    """A batch of increments, which may be delivered several times and to different nodes.

    Attributes:
        amounts: The amount to add to each counter.
        sent_at: The Unix time of the first attempt.
        key: Its Idempotency-Key, if it has one.
        ids: An id for each time that a node has counted it.
    """

    amounts: dict[str, int]
    sent_at: float
    key: str = ""
    ids: set[WriteId] = field(default_factory=set)

    def is_in(self, vector: Vector) -> bool:
        return any(write_id.is_in(vector) for write_id in self.ids)


@dataclass(frozen=True)
class Deletion:
    """The deletion of a counter, with the vector that its node had."""

    name: str
    id: WriteId
    seen: Vector


class Clients:
    """Sends random requests and retries, and checks the resulting counts."""

    def __init__(
        self, network: Network, rng: random.Random, running_nodes: Callable[[], list[Node]]
    ) -> None:
        self._network = network
        self._random = rng
        self._running_nodes = running_nodes
        self._requests: list[Request] = []
        self._deletions: list[Deletion] = []

    # The workload.

    def send_plain(self, node: Node | None = None) -> None:
        """Send a request without a key."""
        request = self._new_request([*NEVER_DELETED, *SOMETIMES_DELETED])
        self._run_at(node, partial(self._deliver, request))

    def send_keyed(self) -> None:
        request = self._new_request(NEVER_DELETED, key=f"key-{len(self._requests)}")
        self._run_at(None, partial(self._deliver, request))

    def retry(self) -> None:
        """Resend a recent request to any node, as a client or a proxy might."""
        oldest = self._network.true_time() - KEY_TTL_S
        if recent := [each for each in self._requests if each.key and each.sent_at > oldest]:
            self._run_at(None, partial(self._deliver, self._random.choice(recent)))

    def delete(self) -> None:
        self._run_at(None, partial(self._delete, self._random.choice(SOMETIMES_DELETED)))

    def _new_request(self, names: list[str], key: str = "") -> Request:
        chosen = self._random.sample(names, self._random.choice((1, 1, 2, 4)))
        amounts = {name: self._random.choice(AMOUNTS) for name in chosen}
        self._requests.append(Request(amounts, self._network.true_time(), key))
        return self._requests[-1]

    def _run_at(self, node: Node | None, send: Callable[[Node], None]) -> None:
        """Start a request at a node, by default a random one, without waiting for its response."""
        if node is None and (nodes := self._running_nodes()):
            node = self._random.choice(nodes)
        if node:
            self._network.spawn(node, partial(send, node))

    def _deliver(self, request: Request, node: Node) -> None:
        query = f"?at={int(request.sent_at)}" if SERIES in request.amounts else ""
        reply = node.handle(
            f"POST /increments{query}", request.amounts, request.key, request.sent_at
        )
        if reply.status != 200:
            assert reply.problem in {
                "not-ready",
                "stopping",
                # A node with a wrong clock gives one of these.
                "time-unknown",
                "time-in-future",
                "window-expired",
                "key-too-old",
            }
            return
        write_id = WriteId.parse(reply.body["id"])
        if "Idempotent-Replayed" in reply.headers:
            assert write_id in request.ids, "a request was mistaken for another"
        else:
            assert not request.is_in(node.store.vector()), "a retry was counted again"
            request.ids.add(write_id)

    def _delete(self, name: str, node: Node) -> None:
        reply = node.handle(f"DELETE /count/{name}")
        if reply.status == 200:
            write_id = WriteId.parse(reply.body["id"])
            self._deletions.append(Deletion(name, write_id, seen=node.store.vector()))

    # The oracle.

    def check(self, node: Node) -> None:
        """Assert that a node's counts follow from the requests that it has applied."""
        expected = self._add_up(node.store.vector())
        current = window_start(SERIES, self._network.true_time())
        windows = [(name, 0) for name in [*NEVER_DELETED, *SOMETIMES_DELETED] if name != SERIES]
        windows += [(SERIES, current - age * WINDOW_S) for age in range(KEEP + 1)]
        for name, start in windows:
            count = node.count(name, at=start)
            assert count == expected[name, start], f"{name} is {count}, not {expected[name, start]}"

    def _add_up(self, vector: Vector) -> Counter[tuple[str, int]]:
        """Return the counts for a version vector, by name and by the start of the window."""
        deletions = [deletion for deletion in self._deletions if deletion.id.is_in(vector)]
        counts: Counter[tuple[str, int]] = Counter()
        for request in self._requests:
            if not request.is_in(vector):
                continue
            erased = {deletion.name for deletion in deletions if request.is_in(deletion.seen)}
            for name, amount in request.amounts.items():
                if name not in erased:
                    counts[name, window_start(name, request.sent_at)] += amount
        return counts

    def is_safe_to_restore(self, saved: Vector, running: list[Node]) -> bool:
        """Return whether the guarantees cover starting a node from a file with this vector.

        They may not if a request exists only in the file. The others may have dropped the record
        of its retry, or the rows of a deletion that it was concurrent with.
        """
        vectors = [node.store.vector() for node in running]
        for request in self._requests:
            is_fragile = len(request.ids) > 1 or request.amounts.keys() & set(SOMETIMES_DELETED)
            for write_id in request.ids:
                is_only_in_file = write_id.is_in(saved) and not any(map(write_id.is_in, vectors))
                if is_fragile and is_only_in_file:
                    return False
        return True


def window_start(name: str, time: float) -> int:
    return int(time // WINDOW_S * WINDOW_S) if name == SERIES else 0
