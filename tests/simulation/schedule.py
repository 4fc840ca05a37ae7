#!/usr/bin/env python3
"""Simulate whole clusters on a virtual clock, and let everything go wrong.

    python simulation.py SCHEDULES FIRST_SEED

Messages are lost, repeated and late.  Links break.  Nodes crash, pause, stop in order and
join.  They start without a file, with their own file, or with an old file of any node.  A
minority of the clocks is wrong.  Clients repeat requests under their keys at any node.

Every node must always show the sum of the increments that it holds, and count each request
once.  In the end all nodes must agree.
"""

import logging
import random
import sys
from collections.abc import Collection
from math import inf
from pathlib import Path
from typing import NamedTuple

sys.path.append(str(Path(__file__).resolve().parents[2]))

from counter.cluster import conversation, exchange
from counter.crdt.changes import Change
from counter.runtime.config import Config
from tests.simulation.clients import (
    KEY_WINDOW_S,
    MARGIN_S,
    PLAIN_NAMES,
    SERIES,
    Clients,
    Request,
)
from tests.simulation.network import Network, Node

CONFIG = Config(
    heartbeat_interval=20.0,
    peer_timeout=60.0,
    join_timeout=30.0,
    idempotency_window=KEY_WINDOW_S,
)
SETTLE_S = 600.0  # in which a cluster becomes well after all faults

# With these limits, short histories are already sent in pages.
exchange.MAX_PUSH = 6
exchange.MAX_PAGE = 9
conversation.MAX_PAGE = 9

NAMES = [*PLAIN_NAMES, SERIES]
KEYS = [f"key-{number}" for number in range(6)]
REPEAT_S = KEY_WINDOW_S - MARGIN_S  # in which a client repeats a request
AMOUNTS = (-3, -1, 1, 2, 5)
CLOCK_ERRORS_S = (0, -3, 50, -50, 400, -400, 1e7, -1e7)  # of the wrong clocks


class DataFile(NamedTuple):
    changes: list[Change]
    node_id: str  # of the last node that used it


NO_FILE = DataFile([], "")


class Simulation:
    """A cluster with its clients and its faults."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.network = Network(
            seed,
            loss=self.random.choice((0, 0.05, 0.2)),
            repeat=self.random.choice((0, 0.1)),
            delay_s=self.random.choice((0.001, 0.05, 0.3)),
            config=CONFIG,
        )
        self.network.encoded = 0.05
        self.clients = Clients()

        size = self.random.choice((2, 3, 3, 3, 4))
        self.addresses = [f"h{number}:1" for number in range(size)]
        self.wrong_clock = self.random.choice(self.addresses)
        self.lost: dict[tuple[Node, str], int] = {}  # {(node, id of a peer): incarnation}
        self.files: dict[str, DataFile] = {}  # {address: the data file there}
        self.backups: list[DataFile] = [NO_FILE]
        for address in self.addresses:
            self.start(address)

        # In calm schedules keys grow old; in others hardly any node does.
        self.restart_weight = self.random.choice((0.3, 1, 3))

    def running_nodes(self) -> list[Node]:
        """Return the nodes that answer clients."""
        nodes = []
        for node in self.network.alive():
            is_paused = node.paused_until > self.network.now
            if not node.stopping and not is_paused:
                nodes.append(node)
        return nodes

    # Clients.

    def create_request(self) -> Request:
        if self.random.random() < 0.05:
            name = self.random.choice(NAMES)
            return Request({name: self.random.choice((0, 0, 10))}, is_reset=True)
        size = self.random.choice((1, 1, 1, 4, 8))
        amounts = {}
        for name in self.random.sample(NAMES, size):
            amounts[name] = self.random.choice(AMOUNTS)
        return Request(amounts)

    def count(self) -> None:
        """Send a request without a key."""
        self.send(self.create_request())

    def request(self) -> None:
        """Send a new request under a key, or repeat one."""
        now = self.network.now
        requests = self.clients.requests
        repeatable = [old for old in requests if now < old.sent_at + REPEAT_S]
        if repeatable and self.random.random() < 0.7:
            self.send(self.random.choice(repeatable))
            return
        used_keys = {old.key for old in requests if now < old.sent_at + 2 * KEY_WINDOW_S}
        free_keys = [key for key in KEYS if key not in used_keys]
        if not free_keys:
            return
        request = self.create_request()
        request.key = self.random.choice(free_keys)
        request.sent_at = now
        self.send(request)

    def send(self, request: Request) -> None:
        nodes = self.running_nodes()
        if nodes:
            node = self.random.choice(nodes)
            self.clients.send(node, request)

    # Nodes start and end.

    def start(self, address: str, file: DataFile = NO_FILE) -> None:
        """Start a node with a data file.

        It can reach one other node at first.  A node that starts behind a broken link cannot
        know that others have counted the same requests, or that its clock is wrong.
        """
        seeds = {self.addresses[0], self.random.choice(self.addresses)}
        others = self.running_nodes()
        if others:
            other = self.random.choice(others)
            seeds.add(other.address)
            self.network.cut_links -= {(address, other.address), (other.address, address)}
        else:
            self.network.clock_errors.clear()
        advertise = self.random.choice(("", address))  # without it, the node finds it out
        node = self.network.start(address, sorted(seeds), advertise, file.changes)
        node.members.predecessor = file.node_id
        if not others:
            return

        def have_met() -> bool:
            """Return whether the other node knows this one, and this one knows its clock."""
            is_known = other.members.get(node.members.own.id) is not None
            return is_known and node.gossip.time.tell() != {}

        if self.network.run(60.0, have_met) == inf:
            self.network.kill(address)

    def have_met(self) -> bool:
        """Return whether every node knows all others, even if it cannot reach them now."""
        ids = {node.members.own.id for node in self.network.alive()}
        for node in self.network.alive():
            known = {peer.member.id for peer in node.members.known()}
            if not ids <= known | {node.members.own.id}:
                return False
        return True

    def end_node(self) -> None:
        """Let a node crash or stop in order.

        All nodes must have heard of each other.  Otherwise, the only node that knows two
        others could end, and these would forget keys that they need when they meet.
        """
        took_s = self.network.run(60.0, self.have_met)
        nodes = self.running_nodes()
        if not nodes or took_s == inf:
            return
        node = self.random.choice(nodes)
        if self.random.random() < 0.5:
            self.network.kill(node.address)
        else:
            node.stop()

    def start_node(self) -> None:
        """Start a node again, with its own file, an old file of any node, or both."""
        nodes = self.network.nodes.values()
        ended = [node.address for node in nodes if not node.alive]
        is_reachable = len(self.running_nodes()) > 0 or len(ended) == len(nodes)
        if not ended or not is_reachable:
            return
        address = self.random.choice(ended)
        own_file = self.files.get(address, NO_FILE)
        backup = self.random.choice(self.backups)
        merged_file = DataFile(own_file.changes + backup.changes, own_file.node_id)
        file = self.random.choice((NO_FILE, own_file, backup, merged_file))
        if self.clients.would_count_twice(file.changes, self.network.true_time()):
            return
        self.start(address, file)
        # Clients use the node at once, while it receives the changes of the others.
        for _ in range(3):
            self.network.run(self.random.choice((0, 0.05, 0.5)))
            self.clients.send(self.network.nodes[address], self.create_request())
            self.check(self.network.alive())

    def save(self) -> None:
        """Save the changes of a node to its data file."""
        nodes = self.running_nodes()
        if nodes:
            node = self.random.choice(nodes)
            changes = node.counter.changes_since({})
            file = DataFile(changes, node.members.own.id)
            self.files[node.address] = file
            self.backups.append(file._replace(node_id=""))  # a copy, so the node may still run

    # Other faults.

    def pause(self) -> None:
        nodes = self.running_nodes()
        if nodes:
            node = self.random.choice(nodes)
            node.paused_until = self.network.now + self.random.choice((1, 20, 200))

    def cut(self) -> None:
        """Divide the network, or cut one link in one direction."""
        if self.random.random() < 0.5:
            size = self.random.randrange(1, len(self.addresses))
            self.network.split(self.random.sample(self.addresses, size))
        else:
            one, other = self.random.sample(self.addresses, 2)
            self.network.cut_links.add((one, other))

    def repair(self) -> None:
        self.network.split()

    def set_clock(self) -> None:
        """Set the wrong clock, unless the node there has not met any other clock."""
        if self.network.nodes[self.wrong_clock].gossip.time.tell():
            self.network.clock_errors[self.wrong_clock] = self.random.choice(CLOCK_ERRORS_S)

    def rest(self) -> None:
        """Let nothing happen for a while."""
        self.network.run(self.random.uniform(0, 3 * KEY_WINDOW_S))

    # The schedule.

    def run(self, steps: int = 150) -> None:
        """Let random events happen, repair everything, and check that all nodes agree."""
        weights = {
            self.count: 30,
            self.request: 20,
            self.save: 3,
            self.end_node: self.restart_weight,
            self.start_node: 2 * self.restart_weight,
            self.pause: 1,
            self.cut: 2,
            self.repair: 2,
            self.set_clock: 2,
            self.rest: 2,
        }
        events = list(weights)
        for event in self.random.choices(events, list(weights.values()), k=steps):
            event()
            self.network.run(self.random.choice((0, 0, 0.1, 1, 10)))
            nodes = self.network.alive()
            if nodes:
                self.check([self.random.choice(nodes)])
        self.heal()
        self.lose_node()

    def heal(self) -> None:
        """Repair everything.  Then all nodes must find together, and hold all changes."""
        self.network.loss = 0.0
        self.network.split()
        while len(self.running_nodes()) < len(self.addresses):
            self.start_node()
            self.network.run(1.0)
        self.await_agreement()

    def lose_node(self) -> None:
        """End a node for good, and separate the others for a while."""
        self.network.kill(self.addresses[0])
        self.network.split(self.addresses[:2])
        self.network.run(2 * CONFIG.peer_timeout)
        self.check(self.network.alive())
        self.network.split()
        self.await_agreement()

    def await_agreement(self) -> None:
        """Wait until all nodes know each other, and hold and show the same."""
        held = {node: node.counter.contents() for node in self.network.alive()}
        took_s = self.network.run(SETTLE_S, self.network.is_well, step_s=1.0)
        assert took_s < inf, "the nodes do not agree"
        for node in self.network.alive():
            vector = node.counter.contents()
            for name, end in held[node].items():
                assert vector.get(name, 0) >= end, "a change is lost"
        self.check(self.network.alive())

    # What must always be true.

    def check(self, nodes: Collection[Node]) -> None:
        processes = [*self.network.ended, *self.network.nodes.values()]
        for node in nodes:
            self.clients.check(node)
            self.clients.check_acks(node, processes)
            self.check_members(node, processes)
        self.check_writers()

    def check_writers(self) -> None:
        """Check that no two nodes write to the same replica, or will do so later."""
        writers: list[str] = []
        for node in self.network.alive():
            replicas = {node.counter.replica, *node.counter._spares}
            writers += [replica for replica in replicas if replica]
        assert len(set(writers)) == len(writers), "two nodes may write to one replica"

    def check_members(self, node: Node, processes: list[Node]) -> None:
        """Check that only a peer itself can refute that it has failed."""
        entries = [process.members.own for process in processes]
        incarnations = {entry.id: entry.incarnation for entry in entries}
        for peer in node.members.known():
            id = peer.member.id
            incarnation = peer.member.incarnation
            assert incarnation <= incarnations[id], "another node has refuted a suspicion"
            if peer.lost:
                self.lost[node, id] = incarnation
            elif (node, id) in self.lost:
                assert incarnation > self.lost[node, id], "a lost peer is active again"


def main() -> None:
    """Run schedules, and print a line for each one that fails."""
    logging.disable()
    schedules = int(sys.argv[1])
    first_seed = int(sys.argv[2])
    for seed in range(first_seed, first_seed + schedules):
        try:
            Simulation(seed).run()
        except Exception as error:
            print(f"seed {seed}: {error!r:.300}", flush=True)


if __name__ == "__main__":
    main()
