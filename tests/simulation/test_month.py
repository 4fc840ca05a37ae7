"""A month in the life of a cluster, in which nothing may keep growing or need an operator.

Random schedules last for minutes. They miss whatever takes a day, such as the removal of a member.
"""

import itertools
from dataclasses import dataclass
from functools import partial

import pytest

from counter.config import Config
from counter.crdt.identifiers import Key
from tests.simulation.network import NO_FILE, DataFile, Network, Node, simulated_network

MINUTE_S = 60
HOUR_S = 3600
DAY_S = 86_400

SIZE = 4
BALANCER = "balancer:1"
WRITE_INTERVAL_S = 10 * MINUTE_S  # at each node
KEYS_PER_HOUR = SIZE * HOUR_S // WRITE_INTERVAL_S

# The intervals are stretched, so that a day takes a few hundred rounds of heartbeats.
CONFIG = Config(
    heartbeat_interval=4 * MINUTE_S,
    peer_timeout=20 * MINUTE_S,
    join_timeout=40 * MINUTE_S,
    max_idempotency_keys=8 * KEYS_PER_HOUR,
)
CONSTANTS = {
    "counter.membership.resolver.RESOLVE_INTERVAL_S": 40 * MINUTE_S,
    "counter.config.MAX_SEED_INTERVAL_S": 4 * MINUTE_S,
    "counter.lifecycle.startup.POLL_S": 5.0,
}


@dataclass(frozen=True)
class Sizes:
    """The largest number of each item at any node."""

    members: int
    replicas: int
    keys: int


class Service:
    """A cluster behind a load balancer, which is its only seed, and the clients that use it."""

    def __init__(self, network: Network) -> None:
        self.network = network
        self.requests = 0
        self._addresses = (f"h{number}:1" for number in itertools.count())
        for _ in range(SIZE):
            self.start_node()

    def start_node(self, file: DataFile = NO_FILE) -> None:
        """Start a node at a new address. It gets a write as soon as it accepts one."""
        node = self.network.start(next(self._addresses), [BALANCER], file=file)
        self._update_balancer()
        self.network.wait_until(node.accepts_writes, HOUR_S, step_s=1.0)
        node.increment("orders")
        self.requests += 1
        self.network.wait_until(lambda: node.has_joined() and node.knows_time, HOUR_S, step_s=1.0)

    def stop_node(self, node: Node) -> DataFile:
        self.network.shut_down(node.address)
        self._update_balancer()
        return node.save()

    def lose_machine(self) -> None:
        self.network.kill(self.network.alive()[0].address)
        self._update_balancer()

    def _update_balancer(self) -> None:
        self.network.balancers[BALANCER] = [node.address for node in self.network.alive()]

    def deploy(self) -> None:
        """Replace the nodes one by one, while the others keep counting."""
        for node in self.network.alive():
            self.send_writes()
            self.start_node(self.stop_node(node))

    def send_writes(self) -> None:
        """Send a keyed request to each node, and a moment later retry it at the next one."""
        nodes = self.network.alive()
        for first, second in zip(nodes, nodes[1:] + nodes, strict=False):
            self.requests += 1
            key = Key(f"order-{self.requests}", HOUR_S)
            for node in (first, second):
                node.store.increment("orders", 1, node.now(), key)
                node.push_soon()
                self.network.run(1.0)

    def run_until(self, end: float) -> None:
        while self.network.now < end:
            self.send_writes()
            self.network.run(WRITE_INTERVAL_S)

    def can_read_fresh(self) -> bool:
        """Return whether a fresh read succeeds at every node."""
        results = []

        def read(node: Node) -> None:
            results.append(node.fresh_reads.catch_up(timeout_s=5, ignore_dead=False))

        nodes = self.network.alive()
        for node in nodes:
            self.network.spawn(node, partial(read, node))
        self.network.wait_until(lambda: len(results) == len(nodes))
        return all(result.nodes == len(nodes) and not result.dead for result in results)

    def measure(self) -> Sizes:
        nodes = self.network.alive()
        return Sizes(
            members=max(1 + len(node.peers.members()) for node in nodes),
            replicas=max(node.store.sizes()["replicas"] for node in nodes),
            keys=max(node.store.sizes()["idempotency_keys"] for node in nodes),
        )


@pytest.fixture
def service(monkeypatch):
    for name, value in CONSTANTS.items():
        monkeypatch.setattr(name, value)
    with simulated_network(seed=1, config=CONFIG) as network:
        network.encoded_fraction = 0.01
        yield Service(network)


@pytest.mark.heavy
def test_nothing_keeps_growing_and_fresh_reads_recover(service):
    """The nodes are replaced every morning, and checked every midnight."""
    crash_day, friday, monday = 1, 2, 5
    for day in range(30):
        service.run_until(day * DAY_S + 9 * HOUR_S)
        service.deploy()
        service.run_until(day * DAY_S + 17 * HOUR_S)
        if day == crash_day:
            service.lose_machine()
            service.start_node()
        elif day == friday:
            file = service.stop_node(service.network.alive()[0])
        elif day == monday:
            service.start_node(file)
        service.run_until((day + 1) * DAY_S)

        sizes = service.measure()
        assert service.can_read_fresh() == (day != crash_day)
        assert sizes.members <= 3 * SIZE + 2  # with those that have left in the last day
        assert sizes.replicas == SIZE + (day >= crash_day)
        if day == crash_day:  # expired keys are kept while a member is dead
            assert sizes.keys <= CONFIG.max_idempotency_keys
        else:
            assert sizes.keys <= 3 * KEYS_PER_HOUR
        for node in service.network.alive():
            assert node.store.value("orders", node.now()) == service.requests
