"""Seeds that are load balancers, such as a Kubernetes Service.

Any seed could be one. It then leads to a different node on each connection, or even on each
request, and sometimes to the caller itself. Three precautions let the nodes find each other:

- Gossip.reconnect_to_a_seed() keeps opening new connections, wherever the last one led.
- A request that reaches the wrong node is repeated.
- A node never takes a seed's address for its own.
"""

import contextlib
from collections.abc import Callable

from counter.membership.seeds import Seeds
from counter.rpc.errors import WrongNode
from counter.rpc.messages import Heartbeat

MAX_BACKENDS = 50  # a balancer that takes turns may pass this many requests on to other nodes


def repeat_until_right_node(send: Callable[[], None]) -> None:
    """Call `send` until its request reaches the node that it is meant for, or raise PeerError."""
    for _ in range(MAX_BACKENDS):
        with contextlib.suppress(WrongNode):
            return send()
    return send()


def find_own_address(request: Heartbeat, seeds: Seeds) -> str:
    """Return the address at which a heartbeat has reached this node, or "" if it is a seed's."""
    return "" if seeds.may_include(request.receiver_address) else request.receiver_address
