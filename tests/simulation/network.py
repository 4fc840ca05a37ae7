"""A whole cluster in one thread, on a virtual clock and an unreliable network.

The nodes are the real ones, without threads and sockets.  What a thread of a node does is a
generator here, which yields the seconds that the thread waits:

    def _sweep(self):
        while True:
            self.gossip.sweep()
            yield 1.0

All delays, losses and failures depend on one seed, so a run that fails can be repeated:

    network = Network(seed=7, loss=0.1)
    network.start("h1:1")
    network.start("h2:1", seeds=["h1:1"])
    network.run(5.0)
    assert network.is_well()
"""

import dataclasses
import heapq
import itertools
import random
from collections.abc import Callable, Collection, Generator, Iterable
from math import inf
from typing import TypeVar

from counter.cluster.channel import PeerRefused, PeerUnreachable
from counter.cluster.clocks import ClusterTime
from counter.cluster.decoding import decode
from counter.cluster.links import Link
from counter.cluster.members import Members
from counter.cluster.messages import Message, encode
from counter.crdt.changes import Change
from counter.crdt.identifiers import Dot, new_replica
from counter.crdt.store import CounterStore
from counter.runtime.config import Config
from counter.runtime.waiters import Waiters
from replication import Gossip

DEFAULTS = Config()
HEADS_SIZE = 197  # bytes of HTTP for each message: 268 for a request, 125 for an answer
EPOCH_S = 1_765_843_200.0  # the true time when the simulation begins
PLACES = ["h1:1", "h2:1", "h3:1"]

Result = TypeVar("Result")
Process = Generator[float, None, Result]  # yields the seconds that a thread waits


class Node:
    """A process, from its start to its end.  `changes` are the contents of its data file."""

    def __init__(
        self, network: "Network", address: str, config: Config, changes: Iterable[Change]
    ) -> None:
        self.network = network
        self.address = address
        self.config = config
        self.alive = True
        self.stopping = False
        self.paused_until = 0.0

        rng = network.rng
        self.counter = CounterStore(
            key_window_s=config.idempotency_window,
            new_replica=lambda: new_replica(rng.getrandbits),
        )
        for change in changes:
            self.counter.merge(change)
        self.members = Members(config, config.advertise, rng)
        self.gossip = Gossip(
            config=config,
            counter=self.counter,
            members=self.members,
            waiters=Waiters(),
            rng=rng,
            clock=lambda: network.now,
            time=ClusterTime(steady=lambda: network.now, wall=self.wall),
        )
        self._links = self.gossip.schedule.links
        self._busy_workers = 0
        self._wakes_at = inf  # when the next conversation is due
        self.run(self._sweep())
        self.run(self._resolve())

    def wall(self) -> float:
        return self.network.true_time() + self.network.clock_errors.get(self.address, 0.0)

    def now(self) -> float:
        """Return the time of the cluster, according to this node."""
        return self.gossip.time.now()

    def increment(self, name: str = "a", amount: int = 1) -> Dot:
        """Increment a counter and return the dot."""
        dot = self.counter.increment(name, amount, self.now()).dot
        self.push_soon()
        return dot

    def push_soon(self) -> None:
        """Send the latest increments soon."""
        self.gossip.push_soon()
        self.begin_conversations()

    # The threads of a node.

    def run(self, process: Process[None], delay_s: float = 0.0) -> None:
        self.network.schedule(delay_s, self, process)

    def _sweep(self) -> Process[None]:
        while True:
            self.gossip.sweep()
            self._links.sweep(self.network.now)
            yield self.config.heartbeat_interval * self.network.rng.uniform(0.9, 1.1)

    def _resolve(self) -> Process[None]:
        joining = self.gossip.joining
        interval_s = 10 * self.config.heartbeat_interval
        while True:
            for seed in self.config.peers:
                addresses = self.network.names.get(seed, [seed])
                self.gossip.schedule.resolved(seed, addresses)
            yield interval_s if joining.is_ready else 1.0

    def stop(self) -> None:
        """Stop in order.  This takes some time."""
        self.stopping = True
        self.run(self._stop())

    def _stop(self) -> Process[None]:
        yield from self._wait_for_peers(self.gossip.stop_counting())
        yield from self._wait_for_peers(self.gossip.leave())
        self.alive = False

    def _wait_for_peers(self, since: float) -> Process[None]:
        """Wait until the peers have everything, or for a timeout."""
        while self.network.now < since + self.config.drain_timeout:
            holders = self.gossip.have_all(since)
            if len(holders) >= len(self.members.active(self.config.fanout)):
                return
            yield 0.05

    # Conversations, as the retry workers have them.

    def begin_conversations(self) -> None:
        """Begin the conversations that are due, and wake up when the next one is."""
        now = self.network.now
        while self._busy_workers < self.config.retry_workers:
            link, wait_s = self._links.next(now)
            if link is None:
                self._wake_up_at(now + wait_s)
                return
            self._busy_workers += 1
            self.network.resume(self, self._converse(link))

    def _wake_up_at(self, time: float) -> None:
        is_planned = self.network.now < self._wakes_at <= time
        if time < inf and not is_planned:
            self._wakes_at = time
            self.run(do_nothing(), time - self.network.now)

    def _converse(self, link: Link) -> Process[None]:
        schedule = self.gossip.schedule
        target = self.network.find(link.address)
        conversation = schedule.begin(link)
        try:
            request = conversation.begin()
            while request is not None:
                answer = yield from self.network.send(self, target, link.address, request)
                self.members.locate(self.address)  # the connection shows it
                request = conversation.react(answer)
        except (OSError, ValueError) as error:
            schedule.failed(link, error)
        else:
            schedule.finish(link, conversation)
        self._busy_workers -= 1


def do_nothing() -> Process[None]:
    """Return a process that ends at once.  After it, the node looks what is due."""
    yield from ()


class Network:
    """Carry messages late or never, and keep the time."""

    def __init__(
        self,
        seed: int,
        loss: float = 0.0,
        repeat: float = 0.0,
        delay_s: float = 0.01,
        config: Config = DEFAULTS,
    ) -> None:
        self.rng = random.Random(seed)
        self.now = 0.0
        self.loss = loss  # the probability that a message is lost
        self.repeat = repeat  # the probability that a request arrives once more, and late
        self.delay_s = delay_s
        self.encoded = 1.0  # the share of the messages that are turned into JSON and back
        self.config = config

        self.nodes: dict[str, Node] = {}  # {address: the latest process there}
        self.ended: list[Node] = []  # the earlier processes there
        self.names: dict[str, list[str]] = {}  # {name: its addresses}
        self.balancers: dict[str, list[str]] = {}  # {address: the addresses behind it}
        self.cut_links: set[tuple[str, str]] = set()  # {(from, to)}
        self.clock_errors: dict[str, float] = {}  # {address: by how much it is ahead}

        self.bytes = 0  # of all encoded messages
        self.largest = 0  # bytes of the largest message
        self._events: list[tuple[float, int, Node, Process[None]]] = []  # a heap
        self._event_number = itertools.count()

    # Nodes.

    def start(
        self,
        address: str,
        seeds: Iterable[str] = (),
        advertise: str | None = None,
        changes: Iterable[Change] = (),
    ) -> Node:
        """Start a node.  `advertise` is the address that it tells to others."""
        if advertise is None:
            advertise = address
        config = dataclasses.replace(self.config, peers=tuple(seeds), advertise=advertise)
        if address in self.nodes:
            self.ended.append(self.nodes[address])
        self.nodes[address] = Node(self, address, config, changes)
        return self.nodes[address]

    def kill(self, address: str) -> None:
        self.nodes[address].alive = False

    def alive(self) -> list[Node]:
        return [node for node in self.nodes.values() if node.alive]

    def split(self, *groups: Collection[str]) -> None:
        """Divide the network into groups of addresses and the rest.

        Without groups, repair all links.
        """
        self.cut_links.clear()
        for group in groups:
            for one, other in itertools.product(group, self.nodes.keys() - group):
                self.cut_links |= {(one, other), (other, one)}

    # Time.

    def true_time(self) -> float:
        """Return the seconds since 1970."""
        return EPOCH_S + self.now

    def schedule(self, delay_s: float, node: Node, process: Process[None]) -> None:
        """Continue a process of a node after some time."""
        event = (self.now + delay_s, next(self._event_number), node, process)
        heapq.heappush(self._events, event)

    def run(
        self, seconds: float, until: Callable[[], bool] | None = None, step_s: float = 0.05
    ) -> float:
        """Let time pass.

        With a condition, stop as soon as it is true, and return how long this took.  Returns
        infinity if the condition is false in the end.
        """
        began_at = self.now
        end = self.now + seconds
        if until is None:
            self._run_processes(end)
            return inf
        while True:
            if until():
                return self.now - began_at
            if self.now >= end:
                return inf
            self._run_processes(min(self.now + step_s, end))

    def _run_processes(self, end: float) -> None:
        while self._events and self._events[0][0] <= end:
            time, _, node, process = heapq.heappop(self._events)
            self.now = max(self.now, time)
            if not node.alive:
                continue
            if node.paused_until > time:
                self.schedule(node.paused_until - self.now, node, process)
                continue
            self.resume(node, process)
            node.begin_conversations()
        self.now = end

    def resume(self, node: Node, process: Process[None]) -> None:
        """Run a process of a node until it waits or ends."""
        wait_s = next(process, None)
        if wait_s is not None:
            self.schedule(wait_s, node, process)

    # Messages.

    def find(self, address: str) -> Node | None:
        """Return the node to which an address leads now, or None if there never was one."""
        behind = self.balancers.get(address, [address])
        return self.nodes.get(self.rng.choice(behind))

    def send(
        self, sender: Node, target: Node | None, address: str, request: Message
    ) -> Process[Message]:
        """Carry a request to a node at an address, and return its answer.

        Raises the same exceptions as Channel.post().
        """
        if target is None or self._is_cut(sender, address):
            yield self.config.heartbeat_interval
            raise PeerUnreachable
        yield self._delay_s()
        if not target.alive:
            raise PeerRefused
        request = self._copy(request)
        if self.rng.random() < self.repeat:
            target.run(self._deliver_late(target, request), self.rng.uniform(0, 20))
        if target.paused_until > self.now:
            target.run(self._deliver_late(target, request))
        elif not self._is_lost(sender, address):
            answer = target.gossip.answer(request)
            target.begin_conversations()
            if not self._is_lost(sender, address):
                yield self._delay_s()
                return self._copy(answer)
        yield self.config.heartbeat_interval
        raise TimeoutError

    def _deliver_late(self, target: Node, request: Message) -> Process[None]:
        """Deliver a request whose sender does not wait for the answer any more."""
        target.gossip.answer(request)
        yield from ()

    def _is_cut(self, sender: Node, address: str) -> bool:
        return (sender.address, address) in self.cut_links

    def _is_lost(self, sender: Node, address: str) -> bool:
        return self._is_cut(sender, address) or self.rng.random() < self.loss

    def _delay_s(self) -> float:
        return self.delay_s * (self.rng.uniform(0.5, 1.0) + self.rng.expovariate(5))

    def _copy(self, message: Message) -> Message:
        """Return what arrives.  Nodes never change a message, so most need no real copy."""
        if self.rng.random() >= self.encoded:
            return message
        body = encode(message)
        self.bytes += len(body) + HEADS_SIZE
        self.largest = max(self.largest, len(body))
        return decode(body)

    # Conditions.

    def agrees(self) -> bool:
        """Return whether all nodes hold the same counts."""
        first, *others = [node.counter.contents() for node in self.alive()]
        return all(vector == first for vector in others)

    def knows_itself(self) -> bool:
        """Return whether the active peers of every node are exactly the other nodes."""
        ids = {node.members.own.id for node in self.alive()}
        for node in self.alive():
            active = {peer.member.id for peer in node.members.active()}
            if active != ids - {node.members.own.id}:
                return False
        return True

    def is_well(self) -> bool:
        """Return whether all nodes are ready, know each other and hold the same counts."""
        if not self.agrees() or not self.knows_itself():
            return False
        return all(node.gossip.joining.is_ready for node in self.alive())


def start_cluster(seed: int) -> Network:
    """Return a network with nodes at PLACES, which know each other."""
    network = Network(seed)
    for place in PLACES:
        network.start(place, PLACES)
    network.run(3.0)
    return network
