"""Tries one node after another.

1. Every client ranks the nodes in the same order for a given counter, so its reads and writes
   meet at one node. A node that has just failed goes to the back.
2. If an attempt fails, the same request goes to the next node. Its idempotency key makes that
   safe, even if the failed node did count it.
3. The time left is divided among the nodes not yet tried, so hung ones cannot use it all up.
4. When every node has failed, the client backs off and starts another round, until the deadline.
"""

import hashlib
import random
import time
from typing import NamedTuple

from ..errors import CounterError, MayHaveCounted, NotSafeYet, Refused, Unreachable
from .clock import ClusterClock
from .node import Node, Request, Response
from .settings import Settings

jitter = random.SystemRandom()  # the default generator repeats itself in forks of uWSGI

MIN_BACKOFF_S = 0.05
MAX_BACKOFF_S = 1.0
MIN_ROUND_S = 0.05  # with less time than this left, another round is not worth starting


class Failure(NamedTuple):
    """An attempt that did not succeed."""

    url: str
    error: CounterError


class Failover:
    """Sends requests to a cluster. Thread-safe. `Counters` describes the arguments."""

    def __init__(
        self, settings: Settings, clock: ClusterClock, timeout: float, fail_fast: bool
    ) -> None:
        self.nodes = [Node(url, settings) for url in settings.urls]
        self._clock = clock
        self._timeout = timeout
        self._fail_fast = fail_fast

    def rank(self, name: str) -> list[Node]:
        """Order the nodes by rendezvous hashing, so that only a failed node's counters move."""
        base, _, _ = name.partition("@")  # "@60m" and "@1h" are the same counter

        def position(node: Node) -> tuple[bool, bytes]:
            text = f"{node.url} {base}".encode(errors="replace")
            return node.is_avoided(), hashlib.sha256(text).digest()

        return sorted(self.nodes, key=position)

    def attempt_timeout(self, request: Request, time_left: float, nodes_left: int) -> float:
        """Return how many seconds the next of some nodes may take."""
        share = time_left / nodes_left
        return share if request.is_report else min(share, self._timeout)

    def send(self, request: Request, deadline: float) -> Response:
        """Return the first success within `deadline` seconds, or raise CounterError."""
        ends_at = time.monotonic() + deadline
        backoff = MIN_BACKOFF_S
        failures: list[Failure] = []
        retry_at = dict.fromkeys(self.nodes, 0.0)  # when each node's Retry-After ends
        while True:
            nodes = [node for node in self.rank(request.name) if retry_at[node] <= time.monotonic()]
            for tried, node in enumerate(nodes):
                time_left = ends_at - time.monotonic()
                if time_left <= 0:
                    break
                timeout = self.attempt_timeout(request, time_left, len(nodes) - tried)
                try:
                    return self._attempt(node, request, timeout)
                except CounterError as error:
                    failures.append(Failure(node.url, error))
                    retry_at[node] = time.monotonic() + error.retry_after
                if is_final(request, failures[-1].error):
                    raise summarize(request, failures)

            now = time.monotonic()
            pause = max(jitter.uniform(0, backoff), min(retry_at.values()) - now)
            is_out_of_time = now + pause + MIN_ROUND_S > ends_at
            if is_out_of_time or (self._fail_fast and are_all_unreachable(failures)):
                raise summarize(request, failures)
            time.sleep(pause)
            backoff = min(2 * backoff, MAX_BACKOFF_S, (ends_at - time.monotonic()) / 2)

    def _attempt(self, node: Node, request: Request, timeout: float) -> Response:
        """Send a request, and again if the node refuses it because our clock is wrong."""
        offset, asked_at = self._offset_for(request), time.time()
        try:
            return self._send_once(node, request, timeout, offset)
        except Refused as error:
            if error.node_time is None:
                raise
            self._clock.check(error.node_time, asked_at)
            if self._offset_for(request) == offset:
                raise
        return self._send_once(node, request, timeout, self._offset_for(request))

    def _send_once(self, node: Node, request: Request, timeout: float, offset: float) -> Response:
        try:
            return node.send(request, timeout, offset)
        except (MayHaveCounted, NotSafeYet):
            if request.key:
                request.key.clock_offset = offset
            raise

    def _offset_for(self, request: Request) -> float:
        if request.key and request.key.clock_offset is not None:
            return request.key.clock_offset
        return self._clock.offset


def is_final(request: Request, error: CounterError) -> bool:
    """Return whether another attempt would fail in the same way, or is certain to count twice."""
    return isinstance(error, Refused) or (isinstance(error, NotSafeYet) and request.key is None)


def are_all_unreachable(failures: list[Failure]) -> bool:
    """Return whether the latest attempt at each node found it unreachable."""
    return all(isinstance(error, Unreachable) for error in dict(failures).values())


def summarize(request: Request, failures: list[Failure]) -> CounterError:
    """Return the one error that is true of all attempts together.

    If one node hung and the next one refused, for example, the write may still have counted.
    """
    errors = [failure.error for failure in failures]
    counted = [error for error in errors if isinstance(error, NotSafeYet)]
    is_in_doubt = request.method != "GET" and any(isinstance(e, MayHaveCounted) for e in errors)
    last = errors[-1] if errors else Unreachable()
    reasons = "; ".join(f"{url}: {error}" for url, error in dict(failures).items())

    summary: CounterError
    if counted:
        summary = counted[-1]
    elif is_in_doubt:
        summary = MayHaveCounted(f"possibly counted, but not acknowledged: {reasons}")
        summary.__cause__ = last
    elif isinstance(last, Refused):
        summary = last
    else:
        summary = Unreachable(f"no node accepted the request: {reasons or 'no time was left'}")
        summary.type, summary.retry_after = last.type, last.retry_after
    summary.key = request.key.text if request.key else ""
    summary.tries = tuple((url, str(error)) for url, error in failures)
    return summary
