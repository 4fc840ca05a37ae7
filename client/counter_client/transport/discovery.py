"""Checks that the nodes in the client's list of servers form a single cluster.

Suppose that box1 and box2 were both started without --peers. Each believes that it is the whole
cluster. A fresh read, which should include the counts of all nodes, then succeeds at box1 without
those of box2. Neither node can detect the mistake, but a client that lists both of them can.

A client with several URLs checks before `fresh=True` reads, exports, and its first strict write.
"""

import contextlib
import time
from collections.abc import Mapping
from itertools import combinations
from typing import Any

from ..errors import CounterError, Refused
from .failover import Failover
from .messages import Request
from .node import Node
from .results import is_throttled

POLL_INTERVAL_S = 0.25
SHARE_OF_DEADLINE = 0.25  # The fraction of a call's deadline that is budgeted for this check.
MAX_WAIT_S = 2.0  # The peers of a node that has just restarted find it within about a second.

View = Mapping[str, Any]  # A node's view of the cluster, which is its response to GET /peers.


def require_one_cluster(failover: Failover, deadline: float) -> None:
    """Raise `Refused` if two of the nodes still do not know each other after a short wait.

    `deadline` is the number of seconds allowed for the whole call, of which this check is one step.
    """
    budget = SHARE_OF_DEADLINE * deadline
    gives_up_at = time.monotonic() + min(budget, MAX_WAIT_S)
    while urls := _find_disconnected_pair(failover, probe_timeout=budget / len(failover.nodes)):
        if time.monotonic() + POLL_INTERVAL_S > gives_up_at:
            raise Refused(
                f"{' and '.join(urls)} have not discovered each other, so each has only part"
                " of the counts; check --peers on both"
            )
        time.sleep(POLL_INTERVAL_S)  # Poll, since nodes send no event when they discover a peer.


def knows(view: View, other: View) -> bool:
    """Return whether `view` lists the node behind `other`, either as a peer or as itself.

    Both views come from the same node if two of the client's URLs lead to it.
    """
    known_ids = [node["id"] for node in (view["self"], *view["peers"])]
    return other["self"]["id"] in known_ids


def _find_disconnected_pair(failover: Failover, probe_timeout: float) -> tuple[str, str] | None:
    """Return the URLs of two nodes of which neither knows the other, or None."""
    views = {}
    for node in failover.nodes:
        # Skip a node that fails to respond. It may have been retired but left in the client's list,
        # and must not block every fresh read.
        with contextlib.suppress(CounterError):
            views[node.url] = _probe(failover, node, probe_timeout)

    for (url, view), (other_url, other) in combinations(views.items(), 2):
        if not knows(view, other) and not knows(other, view):
            return url, other_url
    return None


def _probe(failover: Failover, node: Node, timeout: float) -> View:
    """Return a node's view, or raise `CounterError`.

    This retries after a gateway's 429, by the same rule as the request that follows the check.
    Skipping the node instead would let that request succeed unchecked.
    """
    gives_up_at = time.monotonic() + timeout
    refusals = 0
    while True:
        try:
            return node.send(Request("GET", "/peers"), timeout).fields
        except Refused as error:
            refusals += 1
            time_left = gives_up_at - time.monotonic()
            pause = failover.choose_pause_after_429(
                error.retry_after, refusals=refusals, time_left=time_left, deadline=timeout
            )
            if not is_throttled(error) or pause is None:
                raise
        time.sleep(pause)
