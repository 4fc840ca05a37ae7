"""Checks that the nodes in the client's list of servers form a single cluster.

Suppose that box1 and box2 were both started without --peers. Each believes that it is the whole
cluster. A fresh read, which should include the counts of all nodes, then succeeds at box1 without
those of box2. Neither node can detect the mistake, but a client that lists both of them can.

A client with several URLs checks before `fresh=True` reads, exports, and its first strict write.
"""

import time
from collections.abc import Mapping
from itertools import combinations
from typing import Any

from ..errors import CounterError, Refused
from .messages import Request
from .node import Node
from .results import is_throttled

POLL_INTERVAL_S = 0.25
SHARE_OF_DEADLINE = 0.25  # The fraction of a call's deadline that is budgeted for this check.
MAX_WAIT_S = 2.0  # The peers of a node that has just restarted find it within about a second.

View = Mapping[str, Any]  # A node's view of the cluster, which is its response to GET /peers.


class ClusterCheck:
    """The check before one request. Not thread-safe.

    A node whose gateway answers with 429 is skipped at first. If the request gets a 429 too, it
    waits and then succeeds, which must not let it escape the check. So the check runs again before
    each such retry, and then asks the nodes that it has skipped.

    Attributes:
        has_passed: Whether the check has run, and has found no fault so far.
    """

    def __init__(self, nodes: list[Node]) -> None:
        self.has_passed = False
        self._nodes = nodes
        self._unasked = nodes if len(nodes) > 1 else []
        self._views: dict[str, View] = {}  # by URL

    def guard(self, request: Request, deadline: float) -> float:
        """Check now and before the request's retries. Return what is left of `deadline` seconds."""
        began_at = time.monotonic()
        self._run(deadline)
        request.before_retry = self._run
        return deadline - (time.monotonic() - began_at)

    def _run(self, deadline: float) -> None:
        """Raise `Refused` if two of the nodes still do not know each other after a short wait.

        `deadline` is the number of seconds left for the whole call, of which this is one step.
        """
        if deadline <= 0:  # The request will not be sent either.
            return
        budget = SHARE_OF_DEADLINE * deadline
        probe_timeout = budget / len(self._nodes)
        gives_up_at = time.monotonic() + min(budget, MAX_WAIT_S)

        self._ask(self._unasked, probe_timeout)
        while urls := self._find_disconnected_pair():
            if time.monotonic() + POLL_INTERVAL_S > gives_up_at:
                self.has_passed = False
                raise Refused(
                    f"{' and '.join(urls)} have not discovered each other, so each has only part"
                    " of the counts; check --peers on both"
                )
            time.sleep(POLL_INTERVAL_S)  # Nodes send no event when they discover a peer.
            self._ask(self._nodes, probe_timeout)
        self.has_passed = True

    def _ask(self, nodes: list[Node], timeout: float) -> None:
        """Update the views of some nodes."""
        self._unasked = []
        for node in nodes:
            try:
                self._views[node.url] = node.send(Request("GET", "/peers"), timeout).fields
            except CounterError as error:
                if is_throttled(error):
                    self._unasked.append(node)
                else:  # A retired node may still be in the list, and must not block every read.
                    self._views.pop(node.url, None)

    def _find_disconnected_pair(self) -> tuple[str, str] | None:
        """Return the URLs of two nodes of which neither knows the other, or None."""
        for (url, view), (other_url, other) in combinations(self._views.items(), 2):
            if not knows(view, other) and not knows(other, view):
                return url, other_url
        return None


def knows(view: View, other: View) -> bool:
    """Return whether `view` lists the node behind `other`, either as a peer or as itself.

    Both views come from the same node if two of the client's URLs lead to it.
    """
    known_ids = [node["id"] for node in (view["self"], *view["peers"])]
    return other["self"]["id"] in known_ids
