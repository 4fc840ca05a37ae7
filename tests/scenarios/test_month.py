"""A month in the life of a cluster, in which nothing may keep growing or need an operator.

Random schedules last for minutes. They miss whatever takes a day, such as the removal of a member.
"""

import itertools
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.simulation.network import Network, SlowConfig, simulated_network
from tests.simulation.node import Node

MINUTE_S = 60
HOUR_S = 3600
DAY_S = 86_400

SIZE = 4
BALANCER = "balancer:1"
WRITE_INTERVAL_S = 30 * MINUTE_S  # at each node
KEYS_PER_HOUR = SIZE * HOUR_S // WRITE_INTERVAL_S

# The intervals are stretched, so that a day takes about a hundred rounds of heartbeats.
CONFIG = SlowConfig(
    heartbeat_interval=15 * MINUTE_S,
    peer_timeout=45 * MINUTE_S,
    join_timeout=50 * MINUTE_S,
    max_idempotency_keys=8 * KEYS_PER_HOUR,
)


@dataclass(frozen=True)
class Sizes:
    """The largest number of each item at any node."""

    members: int
    writers: int
    keys: int


class Service:
    """A cluster behind a load balancer, which is its only seed, and the clients that use it."""

    def __init__(self, network: Network) -> None:
        self.network = network
        self.requests = 0
        self._addresses = (f"h{number}:1" for number in itertools.count())
        for _ in range(SIZE):
            self.start_node()

    def start_node(self, file: Path | None = None) -> None:
        """Start a node at a new address. It gets a write as soon as it is ready."""
        node = self.network.start(next(self._addresses), [BALANCER], file=file)
        self._update_balancer()
        self.network.wait_until(node.has_joined, HOUR_S, step_s=1.0)
        node.increment("orders")
        self.requests += 1

    def stop_node(self, node: Node) -> Path:
        self.network.shut_down(node.address)
        self._update_balancer()
        return node.release_file()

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
            for node in (first, second):
                reply = node.request("POST /increment/orders", key=f"order-{self.requests}")
                assert reply.status == 200
                self.network.run(1.0)

    def run_until(self, end: float) -> None:
        while self.network.now < end:
            self.send_writes()
            self.network.run(WRITE_INTERVAL_S)

    def can_read_fresh(self) -> bool:
        """Return whether a fresh read succeeds at every node."""
        nodes = self.network.alive()
        replies = [node.request("GET /count?fresh=true") for node in nodes]
        return all(reply.body.get("nodes") == len(nodes) for reply in replies)

    def measure(self) -> Sizes:
        nodes = self.network.alive()
        return Sizes(
            members=max(1 + len(node.peers.members()) for node in nodes),
            writers=max(node.store.usage().writers for node in nodes),
            keys=max(node.store.usage().idempotency_keys for node in nodes),
        )


@pytest.fixture
def service():
    options = {"has_disks": True, "encoded_fraction": 0.01, "min_pause_s": 15 * MINUTE_S}
    with simulated_network(seed=1, config=CONFIG, **options) as network:
        yield Service(network)


@pytest.mark.heavy
@pytest.mark.timeout(900)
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
        is_member_dead = crash_day <= day < crash_day + 7
        assert service.can_read_fresh() == (not is_member_dead)
        assert sizes.members <= 9 * SIZE + 2  # with those that have left in the last week
        assert sizes.writers == SIZE + (day >= crash_day)
        if is_member_dead:  # expired keys are kept while a member is dead
            assert sizes.keys <= CONFIG.max_idempotency_keys
        else:
            assert sizes.keys <= 3 * KEYS_PER_HOUR
        for node in service.network.alive():
            assert node.count("orders") == service.requests
