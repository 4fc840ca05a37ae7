"""Checks that the listed nodes have discovered each other.

A node that was started without --peers takes itself for the whole cluster, so even its fresh reads
lack what the other nodes have counted. Only a client that lists all of the nodes can notice that.
"""

import contextlib
import time
from collections.abc import Mapping
from itertools import combinations
from typing import Any

from .errors import CounterError, Refused
from .messages import Request
from .node import Node

POLL_INTERVAL_S = 0.25
SHARE_OF_DEADLINE = 0.25
MAX_WAIT_S = 2.0  # The peers of a node that has just restarted find it within about a second.

View = Mapping[str, Any]  # A node's view of the cluster, which is its response to GET /peers.


def require_one_cluster(nodes: list[Node], deadline: float) -> None:
    """Raise `Refused` if two nodes do not know each other. `deadline` is that of the whole call."""
    budget = SHARE_OF_DEADLINE * deadline
    gives_up_at = time.monotonic() + min(budget, MAX_WAIT_S)
    while strangers := _find_strangers(nodes, probe_timeout=budget / len(nodes)):
        if time.monotonic() + POLL_INTERVAL_S > gives_up_at:
            raise Refused(
                f"{' and '.join(strangers)} have not discovered each other, so each has only part"
                " of the counts; check --peers on both"
            )
        time.sleep(POLL_INTERVAL_S)  # Nodes send no event when they discover a peer.


def knows(view: View, other: View) -> bool:
    """Return whether a node lists another as its peer. Two URLs may also lead to the same node."""
    known_ids = [node["id"] for node in (view["self"], *view["peers"])]
    return other["self"]["id"] in known_ids


def _find_strangers(nodes: list[Node], probe_timeout: float) -> tuple[str, str] | None:
    """Return the URLs of two nodes of which neither knows the other, or None."""
    views = {}
    for node in nodes:
        # A node that is down may have been retired, so it must not hold up every invoice.
        with contextlib.suppress(CounterError):
            views[node.url] = node.send(Request("GET", "/peers"), probe_timeout).fields

    for (url, view), (other_url, other) in combinations(views.items(), 2):
        if not knows(view, other) and not knows(other, view):
            return url, other_url
    return None
