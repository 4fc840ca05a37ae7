"""Every increment counts exactly once while nodes are killed, paused and partitioned."""

import contextlib
import functools
import itertools
import os
import random
import re
import signal
import socket
import subprocess
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
import requests
from counter_client import CounterError, Counters

from tests.ports import find_free_port

INCREMENTS_PER_THREAD = 2500
PAUSE_S = 0.005  # pausing after each increment makes every workload last through several faults
RUNS = int(os.environ.get("FAULT_RUNS", 1))

SIZE = 3
OPTIONS = ["--heartbeat-interval", "0.2", "--peer-timeout", "1.5", "--drain-timeout", "2"]
FAULTS = ["kill", "stop", "pause", "partition", "full key table"]
RESPONSE_LOSS = 0.02  # the probability that a relay cuts a client's connection during a response
SENDER = re.compile(rb'\[\[\["([^"]*)"')  # the body of a peer request begins with the node's id


class Relay:
    """Forwards connections to a port, and cuts one when `allow(sender, is_response)` is false.

    `sender` is the id of the connecting node, or "" for a client.
    """

    def __init__(self, port, allow):
        self._port = port
        self._allow = allow
        self._socket = socket.create_server(("127.0.0.1", 0), backlog=100)
        self.address = f"127.0.0.1:{self._socket.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self):
        shut_down(self._socket)
        self._socket.close()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._socket.accept()
                threading.Thread(target=self._serve, args=[client], daemon=True).start()

    def _serve(self, client):
        with client, contextlib.suppress(OSError):
            request, sender = identify(client)
            if not self._allow(sender, is_response=False):
                return
            with socket.create_connection(("127.0.0.1", self._port)) as node:
                for sock in (client, node):
                    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                node.sendall(request)
                copy_responses = functools.partial(
                    self._copy, node, client, sender, is_response=True
                )
                responses = threading.Thread(target=copy_responses, daemon=True)
                responses.start()
                self._copy(client, node, sender, is_response=False)
                responses.join()

    def _copy(self, source, target, sender, is_response):
        with contextlib.suppress(OSError):
            while (data := source.recv(65536)) and self._allow(sender, is_response):
                target.sendall(data)
        shut_down(source)
        shut_down(target)


def identify(sock):
    """Read enough of a request to tell who sent it. Return those bytes and the sender."""
    request = b""
    while data := sock.recv(65536):
        request += data
        if not request.startswith(b"POST /internal"):
            return request, ""
        if match := SENDER.search(request):
            return request, match[1].decode()
    raise ConnectionResetError


def shut_down(sock):
    with contextlib.suppress(OSError):
        sock.shutdown(socket.SHUT_RDWR)


class FaultyCluster:
    """Three nodes, each behind one relay for its peers and one for clients, who use `urls`."""

    def __init__(self, seed):
        self._random = random.Random(seed)
        self._faults = itertools.cycle(self._random.sample(FAULTS, len(FAULTS)))
        # During a partition, these identify the node that is cut off from its peers.
        self._isolated_port = None
        self._isolated_id = None
        self._ports = [find_free_port() for _ in range(SIZE)]
        self._peer_relays = [
            Relay(port, functools.partial(self._allow_peer, port)) for port in self._ports
        ]
        self._client_relays = [Relay(port, self._allow_client) for port in self._ports]
        self._processes = [self._spawn(index) for index in range(SIZE)]
        self.urls = [f"http://{relay.address}" for relay in self._client_relays]

    def close(self):
        for process in self._processes:
            process.kill()
            process.wait()
        for relay in (*self._peer_relays, *self._client_relays):
            relay.close()

    def wait_until_in_sync(self):
        """Wait until every node has pulled from all the others."""
        deadline = time.monotonic() + 60
        while not all(map(self._reaches_all_peers, self._ports)):
            assert time.monotonic() < deadline
            time.sleep(0.1)

    def totals(self, prefix):
        """Return each node's sum of the counters with a prefix."""
        totals = []
        for port in self._ports:
            with Counters(f"http://127.0.0.1:{port}") as counters:
                totals.append(sum(count for _, count in counters.counts(prefix)))
        return totals

    def inject_fault(self):
        """Subject a random node to the next fault, let it recover, and return the fault."""
        fault = next(self._faults)
        index = self._random.randrange(SIZE)
        duration_s = self._random.uniform(0.5, 3)
        match fault:
            case "kill":
                self._restart(index, signal.SIGKILL)
            case "stop":
                self._restart(index, signal.SIGTERM)
            case "pause":
                self._processes[index].send_signal(signal.SIGSTOP)
                time.sleep(duration_s)
                self._processes[index].send_signal(signal.SIGCONT)
            case "partition":
                port = self._ports[index]
                node_id = requests.get(f"http://127.0.0.1:{port}/peers").json()["self"]["id"]
                self._isolated_port = port
                self._isolated_id = node_id
                time.sleep(duration_s)
                self._isolated_port = self._isolated_id = None
            case "full key table":
                self._restart(index, signal.SIGKILL, "--max-idempotency-keys", "1")
                time.sleep(duration_s)
                self._restart(index, signal.SIGTERM)
        self.wait_until_in_sync()
        return fault

    def _allow_peer(self, port, sender, is_response):
        return port != self._isolated_port and sender != self._isolated_id

    def _allow_client(self, sender, is_response):
        return not is_response or self._random.random() >= RESPONSE_LOSS

    def _spawn(self, index, *options):
        addresses = [relay.address for relay in self._peer_relays]
        command = [sys.executable, "-m", "counter_server", "--port", str(self._ports[index])]
        command += ["--advertise", addresses.pop(index), "--peers", ",".join(addresses)]
        return subprocess.Popen([*command, *OPTIONS, *options])

    def _restart(self, index, signal_number, *options):
        self._processes[index].send_signal(signal_number)
        self._processes[index].wait()
        self._processes[index] = self._spawn(index, *options)

    def _reaches_all_peers(self, port):
        url = f"http://127.0.0.1:{port}/count?fresh=true&timeout=1"
        try:
            return requests.get(url, timeout=2).json().get("nodes") == SIZE
        except requests.RequestException:
            return False


def retry(call, *arguments, key=None):
    """Retry with the error's key until the call succeeds, as the README recommends."""
    for _ in range(20):
        try:
            return call(*arguments, key=key, acks=2)
        except CounterError as error:
            key, last_error = error.key, error
    raise last_error


def count_singly(counters, name):
    for _ in range(INCREMENTS_PER_THREAD):
        retry(counters.increment, name)
        time.sleep(PAUSE_S)


def count_with_redelivery(counters, name):
    for number in range(INCREMENTS_PER_THREAD // 5):
        for _ in range(2):
            retry(counters.increment, name, 5, key=f"{name}-{number}")
        time.sleep(5 * PAUSE_S)


def count_in_batches(counters, name):
    for _ in range(INCREMENTS_PER_THREAD // 50):
        retry(counters.increment_many, {f"{name}/{number}": 1 for number in range(50)})
        time.sleep(50 * PAUSE_S)


def count_buffered(counters, name):
    with counters.buffer(acks=2) as buffer:
        for number in range(INCREMENTS_PER_THREAD):
            buffer.add(f"{name}/{number % 20}")
            time.sleep(PAUSE_S)
        assert buffer.flush(60)


@pytest.mark.heavy
@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", range(RUNS))
def test_20_000_increments_count_exactly(seed):
    workloads = [count_singly, count_with_redelivery, count_in_batches, count_buffered] * 2
    names = [f"{work.__name__}-{number}" for number, work in enumerate(workloads)]
    with (
        contextlib.closing(FaultyCluster(seed)) as cluster,
        Counters(cluster.urls) as counters,
        ThreadPoolExecutor(len(workloads)) as pool,
    ):
        cluster.wait_until_in_sync()
        tasks = [
            pool.submit(work, counters, name) for work, name in zip(workloads, names, strict=True)
        ]
        faults = Counter()
        while not all(task.done() for task in tasks):
            faults[cluster.inject_fault()] += 1
        print(f"faults: {dict(faults)}")
        for task in tasks:
            task.result()
        cluster.wait_until_in_sync()
        totals = {name: cluster.totals(name) for name in names}
    assert totals == {name: [INCREMENTS_PER_THREAD] * 3 for name in names}
