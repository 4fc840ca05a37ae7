"""Node selection, failover and discovery. `ends_at` is always a time on the monotonic clock."""

import hashlib
import math
import random
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from typing import Any

from ..results import (
    CounterError,
    MayHaveCounted,
    NotSafeYet,
    OutOfBounds,
    Refused,
    Unreachable,
)
from .node import Node, Outcome, Request, Response
from .process import ProcessLocal
from .sessions import Session, new_key, replica_of
from .settings import ConnectionOptions

INITIAL_BACKOFF_S = 0.05
MAX_BACKOFF_S = 1.0
DISCOVERY_INTERVAL_S = 60.0
CLOCK_SYNC_INTERVAL_S = 60.0
MAX_DISCOVERY_FRACTION = 1 / 3  # discovery may use this much of a call's remaining time
REPORT_FRACTION = 3 / 4  # and one attempt at a report this much, which leaves room to fail over

GET_PEERS = Request("GET", "/peers")
KEY_PROBLEMS = {"/problems/key-too-old", "/problems/key-reused", "/problems/session-stale"}

# The default generator would repeat its parent's numbers in a child that uWSGI has forked.
jitter = random.SystemRandom()


class NodeClock:
    """Tracks a node's clock as an offset from this host's monotonic clock.

    Idempotency keys and event times use it, so they are valid even if this host's wall clock
    is wrong.
    """

    def __init__(self, call: Callable[[Request, float], Response]) -> None:
        self.offset = time.time() - time.monotonic()  # a guess until the first sync
        self.monotonic: Callable[[], float] = time.monotonic
        self._call = call
        # This is wall-clock time, because the monotonic clock stops while the host is suspended.
        self._synced_at = -math.inf

    def now(self) -> float:
        """Return the node's estimated Unix time, without blocking."""
        return self.monotonic() + self.offset

    def sync(self, ends_at: float, force: bool = False) -> None:
        """Fetch the time unless that was done recently. Raises CounterError on failure."""
        if force or abs(time.time() - self._synced_at) > CLOCK_SYNC_INTERVAL_S:
            response = self._call(Request("GET", "/time"), ends_at)
            self.offset = response.json.get("time", time.time()) - time.monotonic()
            self._synced_at = time.time()


class Router:
    """Sends each request to one node after another until it succeeds. Thread-safe.

    Args:
        urls: The seeds, that is, the servers that the user named.
        options: Credentials and connection settings.
        timeout: Seconds allowed for one attempt.
        connect_deadline: Seconds to keep retrying while no node accepts a connection.
        discover: Whether to use the seeds' peers as well.
    """

    def __init__(
        self,
        urls: Sequence[str],
        options: ConnectionOptions,
        timeout: float,
        connect_deadline: float,
        discover: bool,
    ) -> None:
        self.clock = NodeClock(self.call)
        self._options = options
        self._timeout = timeout
        self._connect_deadline = connect_deadline
        self._discover = discover
        self._has_discovered = False
        self._next_discovery_at = time.monotonic()
        seeds = [Node(url, options) for url in dict.fromkeys(urls)]
        # Each process tries the seeds in its own random order, which spreads the load.
        self._seeds = ProcessLocal(lambda: jitter.sample(seeds, len(seeds)))
        # The discovered nodes. The list is replaced but never mutated, so it needs no lock.
        self._members: Sequence[Node] = ()

    def nodes(self, affinity: str = "") -> list[Node]:
        """Return all nodes in the order in which to try them.

        With an affinity, the order comes from rendezvous hashing (Thaler and Ravishankar,
        1998). All clients then agree on the order, and only a failed node's counters move.
        """

        def weight(node: Node) -> bytes:
            return hashlib.sha256(f"{node.url} {affinity}".encode()).digest()

        if affinity:
            # Clients may have different seeds, but they all discover the same members.
            nodes = sorted(self._members, key=weight) + sorted(self._seeds.get(), key=weight)
        else:
            nodes = [*self._seeds.get(), *self._members]
        distinct = dict.fromkeys(nodes)  # a seed can also be a member
        return sorted(distinct, key=lambda node: node.failed_recently)  # healthy nodes first

    def close(self) -> None:
        """Close all idle connections."""
        for node in self.nodes():
            node.close()

    def call(self, request: Request, ends_at: float) -> Response:
        """Return the first successful response, backing off after each round of failures.

        Raises:
            CounterError: A node rejected the request, or the deadline passed.
        """
        give_up_connecting_at = time.monotonic() + self._connect_deadline
        self._discover_if_due(ends_at)
        backoff = INITIAL_BACKOFF_S
        failures: list[Response] = []
        retry_at: dict[Node, float] = {}
        while True:
            nodes = self.nodes(request.affinity)
            for node in nodes:
                now = time.monotonic()
                if now < retry_at.get(node, 0) or now >= ends_at:
                    continue
                response = node.send(request, self._attempt_timeout(request, ends_at))
                if response.outcome is Outcome.OK:
                    return response
                failures.append(response)
                would_count_twice = response.outcome is Outcome.NOT_SAFE and not request.key
                if response.outcome is Outcome.REJECTED or would_count_twice:
                    return accept_or_raise(request, failures)
                retry_at[node] = time.monotonic() + response.retry_after
                self._next_discovery_at = now  # the membership may have changed

            now = time.monotonic()
            # Shorten the last pauses, so that a long one does not forfeit the remaining time.
            backoff = min(backoff, max(INITIAL_BACKOFF_S, (ends_at - now) / 2))
            earliest_retry_at = min(retry_at.values(), default=0)
            resume_at = max(now + jitter.uniform(0, backoff), earliest_retry_at)
            last_round = {failure.outcome for failure in failures[-len(nodes) :]}
            if request.best_effort and Outcome.NOT_SAFE in last_round:
                return accept_or_raise(request, failures)
            all_down = all(outcome is Outcome.NOT_SENT for outcome in last_round)
            give_up_at = min(ends_at, give_up_connecting_at) if all_down else ends_at
            if resume_at >= give_up_at:
                return accept_or_raise(request, failures)
            time.sleep(resume_at - now)
            backoff = min(2 * backoff, MAX_BACKOFF_S)

    def call_with_new_key(self, request: Request, ends_at: float) -> Response:
        """Send a write under a generated idempotency key, so that it is applied exactly once."""
        try:
            return self._call_in_session(request, ends_at)
        except Refused as error:
            if error.type != "/problems/key-too-old":
                raise
        self.clock.sync(ends_at, force=True)  # the key was new, so our clock is behind
        return self._call_in_session(request, ends_at)

    def _call_in_session(self, request: Request, ends_at: float) -> Response:
        """Send a write with a session's next key, or with an ordinary key if none is idle."""
        preferred_node = self.nodes(request.affinity)[0]
        sessions = preferred_node.sessions.get()
        session = sessions.take()
        now = self.clock.now()
        key = session.key(now) if session else new_key(now)
        try:
            response = self.call(replace(request, key=key), ends_at)
        except Refused as error:
            # Abandoning the session here would leak a record whenever a rate limit is hit.
            if session and error.type not in KEY_PROBLEMS:
                sessions.put(session.advance())
                error.key = new_key(now)  # the rejected key is about to become stale
            raise
        replica = replica_of(response.json["id"])
        if session and session.home == replica:
            session = session.advance()
        else:
            session = Session(home=replica)
        response.node.sessions.get().put(session)
        return response

    def survey(self, ends_at: float) -> list[Response]:
        """Send `GET /peers` to every member, then to the other seeds.

        Raises:
            CounterError: No node responds.
        """
        first = self.call(GET_PEERS, ends_at)
        nodes = list(dict.fromkeys([*self._list_members(first), *self._seeds.get()]))
        responses = []
        for index, node in enumerate(nodes):
            fair_share = (ends_at - time.monotonic()) / (len(nodes) - index)
            responses.append(node.probe(GET_PEERS, min(self._timeout, fair_share)))
        return responses

    def probe(self, url: str, request: Request) -> Response:
        """Make one attempt at the node with this URL."""
        with closing(Node(url, self._options)) as node:
            return node.probe(request, self._timeout)

    def _attempt_timeout(self, request: Request, ends_at: float) -> float:
        remaining = ends_at - time.monotonic()
        if request.is_report and remaining * REPORT_FRACTION > self._timeout:
            return remaining * REPORT_FRACTION
        return min(self._timeout, remaining)

    def _discover_if_due(self, ends_at: float) -> None:
        now = time.monotonic()
        if not self._discover or now < self._next_discovery_at:
            return
        source = self.nodes()[0]
        if source.failed_recently:
            return
        if self._has_discovered:
            # Let other threads keep using the current members meanwhile. Before the first
            # discovery there are none, so every thread discovers for itself. It would otherwise
            # disagree with other clients about which node a counter belongs to.
            self._next_discovery_at = now + DISCOVERY_INTERVAL_S
        ends_at = now + min(self._timeout / 2, (ends_at - now) * MAX_DISCOVERY_FRACTION)
        response = source.send(GET_PEERS, self._attempt_timeout(GET_PEERS, ends_at))
        if response.outcome is Outcome.OK:
            known = self.nodes()
            members = self._list_members(response)
            jitter.shuffle(members)
            self._members = [
                node for node in members if node in known or self._verify(node, ends_at)
            ]
        self._has_discovered = True
        self._next_discovery_at = now if source.failed_recently else now + DISCOVERY_INTERVAL_S

    def _list_members(self, response: Response) -> list[Node]:
        """Return the members in a `GET /peers` response.

        If there are at least as many seeds as members, the seeds are assumed to be the whole
        cluster, and the result is empty.
        """
        peers: list[Mapping[str, Any]] = response.json.get("peers", [])
        seeds = {node.url: node for node in self._seeds.get()}
        cluster_size = len(peers) + 1
        if len(seeds) >= cluster_size:
            return []
        known = {(node.url, node.id): node for node in self._members}
        scheme = response.node.url.partition("://")[0]
        members = []
        for member in (response.json["self"], *peers):
            url = f"{scheme}://{member['address']}"
            if node := seeds.get(url) or known.get((url, member["id"])):
                members.append(node)
            elif member["address"] and member.get("state") != "dead":
                members.append(Node(url, self._options, member["id"]))
        return members

    def _verify(self, node: Node, ends_at: float) -> bool:
        """Check that an advertised address leads to the same node from this host."""
        timeout = (ends_at - time.monotonic()) / 2  # a hung node must leave time for the others
        response = node.probe(GET_PEERS, timeout)
        return bool(response.json.get("self", {}).get("id") == node.id)


def accept_or_raise(request: Request, failures: Sequence[Response]) -> Response:
    """End a call that no node fully served.

    Returns:
        A response with too few acks, if there is one and the request is `best_effort`.

    Raises:
        CounterError: There is no such response.
    """
    for response in failures:
        if request.best_effort and response.outcome is Outcome.NOT_SAFE:
            return response
    raise to_error(request, failures)


def to_error(request: Request, failures: Sequence[Response]) -> CounterError:
    """Summarize a request's failed attempts as the most informative exception."""
    tries = tuple((failure.node.url, failure.detail) for failure in failures)
    summary = "; ".join(f"{url}: {detail}" for url, detail in dict(tries).items())
    # Where several attempts failed in the same way, the latest one is reported.
    by_outcome = {failure.outcome: failure for failure in failures}
    by_problem = {failure.problem: failure for failure in failures}
    error: CounterError
    if response := by_outcome.get(Outcome.NOT_SAFE):
        count = response.count()
        error = NotSafeYet(f"counted, but not yet safe: acks={count.acks} durable={count.durable}")
        error.count = count
    elif Outcome.UNKNOWN in by_outcome and request.method != "GET":
        error = MayHaveCounted(f"possibly counted, but not acknowledged: {summary}")
    elif response := by_outcome.get(Outcome.REJECTED) or by_problem.get("/problems/keys-full"):
        error = _to_refused(response)
    else:
        error = Unreachable(f"no node accepted the request: {summary or 'deadline exceeded'}")
        error.statuses = frozenset(failure.status for failure in failures if failure.status)
    error.key = request.key
    error.tries = tries
    return error


def _to_refused(response: Response) -> Refused:
    message = f"{response.detail} (status {response.status})"
    error: Refused
    if response.problem == "/problems/out-of-bounds":
        error = OutOfBounds(message)
        error.count = response.count()
    else:
        error = Refused(message)
    error.status = response.status
    error.type = response.problem
    error.detail = response.detail
    error.retry_after = response.retry_after
    return error
