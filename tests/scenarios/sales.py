"""Helpers for the scenarios that sell seats with strict writes.

sell(node, seats=2) increments a counter with ?max=2, and the status says what happened:

    200   The seat is sold, and the sale is confirmed, normally by a second node.
    202   The seat is sold, but no second copy was confirmed in time.
    409   All seats were already sold.
    504   The node could not get or use the token, and nothing is sold.
"""

from tests.simulation.network import WAIT_TIMEOUT_S

ADDRESSES = ["h1:1", "h2:1", "h3:1"]
UNTIL_DEAD_S = 7.0  # --peer-timeout, and the time for a sweep to notice


def sell(node, seats=1000, timeout_s=5, key=""):
    """Order one seat with a strict write, given that there are `seats` in all. Return the reply."""
    return node.request(f"POST /increment/a?max={seats}&strict=true&timeout={timeout_s}", key=key)


def start_cluster(network, size, timeout_s=WAIT_TIMEOUT_S):
    addresses = [f"h{number}:1" for number in range(1, size + 1)]
    nodes = [network.start(address, addresses) for address in addresses]
    network.wait_until(network.is_healthy, timeout_s)
    return nodes


def list_problems(node):
    return node.request("GET /peers").body["problems"]
