"""Durations and helpers for the scenarios in which keys, windows and deleted counters are removed.

The durations assume the fixture `short_lifetimes`, under which idempotency keys expire after a
minute, and a counter such as visits@1m keeps one past window.
"""

from tests.helpers import list_rows
from tests.simulation.network import EPOCH_S

TTL_S = 60  # of idempotency keys, as set by the fixture short_lifetimes
REMOVED_WITHIN_S = 90  # how long a healthy cluster may take to remove what has expired
EVICTED_WITHIN_S = 8  # the same for a node at its key limit, which allows no grace period
JUST_EXPIRED_S = 10  # less than TOLERATED_SKEW_S, so a slow clock has yet to see the expiry
TOLERATED_SKEW_S = 25  # A clock is rejected only if it is more than 30 seconds off.
WINDOW_LIFETIME_S = 2 * 60  # A window is current for one minute, and then kept for one more.
UNTIL_WINDOW_DELETED_S = WINDOW_LIFETIME_S + REMOVED_WITHIN_S
HOUR_S = 3600
DAY_S = 86_400

LONG_KEEP = ["@1m=60"]  # a --keep of 60 past minutes instead of one


def read_first_minute(node):
    """Return visits@1m for the simulation's first minute, or the name of the error."""
    reply = node.request(f"GET /count/visits@1m?at={EPOCH_S:.0f}")
    return reply.body["count"] if reply.status == 200 else reply.problem


def restart(network, node, seeds=(), **options):
    """Shut a node down if it is running, and start it again from its data file."""
    if node.alive:
        network.shut_down(node.address)
    return network.start(node.address, seeds, file=node.release_file(), **options)


def count_rows(network):
    """Return how many rows each running node has in its table, including tombstones."""
    return [len(list_rows(node.store.delta({}))) for node in network.alive()]


def start_node_that_is_behind(network):
    """Add a node whose clock is 25 seconds slow, which is within the tolerated skew."""
    network.clock_errors["h2:1"] = -TOLERATED_SKEW_S
    node = network.start("h2:1", ["h1:1"])
    network.wait_until(network.is_healthy)
    return node
