"""An operator can raise --keep in a cluster, even after some windows have expired.

Nodes restart with the new option one at a time, so their retentions differ for a while. A node with
the longer --keep must accept what the cluster has already deleted, or it could never rejoin. And a
node that still has the shorter --keep must not delete what the others now keep.

By default, a node keeps one past minute here. Time is virtual; conftest.py describes the fixtures.
"""

import pytest

from counter.node.cleanup import GRACE_S
from tests.scenarios.expiry import (
    LONG_KEEP,
    REMOVED_WITHIN_S,
    UNTIL_WINDOW_DELETED_S,
    WINDOW_LIFETIME_S,
    read_first_minute,
    restart,
)
from tests.simulation.network import CONVERGE_S, EPOCH_S

pytestmark = pytest.mark.usefixtures("short_lifetimes")


def test_a_node_that_returns_with_a_longer_keep_accepts_what_has_expired(network, disks, trio):
    """The cutoff comes from a cluster and not from a standalone node, so h3 must not refuse it."""
    trio[2].increment("visits@1m", 7)
    network.shut_down("h3:1")
    network.run(UNTIL_WINDOW_DELETED_S)
    node = restart(network, trio[2], ["h1:1"], keep=LONG_KEEP)
    network.wait_until(network.is_healthy)
    assert read_first_minute(node) == "window-expired"


def test_a_member_can_return_from_its_data_file_with_a_longer_keep(network, disks, trio):
    trio[2].increment("visits@1m", 7)
    network.run(CONVERGE_S)
    network.kill("h3:1")
    network.run(5 * 60)
    network.start("h3:1", ["h1:1"], file=trio[2].release_file(), keep=LONG_KEEP)
    network.wait_until(network.is_healthy, timeout_s=60)


def test_keep_can_be_raised_in_a_cold_start_that_begins_with_an_outdated_node(network, disks, trio):
    """h3 restarts first, and has missed the cutoff that the others wrote under the old --keep."""
    trio[0].increment("visits@1m", 7)
    network.run(WINDOW_LIFETIME_S + GRACE_S - 10)  # until just before the window is deleted
    network.shut_down("h3:1")
    network.run(30)  # the others expire the window, perhaps with their first write
    for address in "h2:1", "h1:1":
        network.shut_down(address)

    for node in reversed(trio):
        restart(network, node, node.config.peers, keep=LONG_KEEP)
        network.run(15)
    assert network.is_healthy()


def test_raising_keep_does_not_spread_a_cutoff_to_other_counters(network, disks):
    """The cutoff for visits@1m must not apply to kept/a@1m once a single rule covers them both."""
    seeds = ["h1:1", "h2:1", "h3:1"]
    nodes = [network.start(address, seeds, keep=["@1m=1", "kept/@1m=60"]) for address in seeds]
    for node in nodes:
        node.increment_many({"visits@1m": 1, "kept/a@1m": 1})
    network.run(CONVERGE_S)
    network.shut_down("h3:1")
    network.run(UNTIL_WINDOW_DELETED_S)

    for node in nodes:
        restart(network, node, seeds, keep=LONG_KEEP)
        network.run(15)
    network.run(REMOVED_WITHIN_S)
    assert [node.count("kept/a@1m", EPOCH_S) for node in network.alive()] == [3, 3, 3]


def test_keep_can_be_raised_while_a_member_is_cut_off(network, disks, trio):
    """h3 must not expire windows by the old --keep, since the majority may have raised it."""
    trio[2].increment("visits@1m", 7)
    network.run(CONVERGE_S)

    network.partition(["h3:1"])
    for node in trio[:2]:
        network.wait_until(restart(network, node, ["h1:1", "h2:1"], keep=LONG_KEEP).has_joined, 60)
    network.run(UNTIL_WINDOW_DELETED_S)

    network.heal()
    network.wait_until(network.is_healthy, timeout_s=60)
    raised = [node for node in network.alive() if node is not trio[2]]
    assert [read_first_minute(node) for node in raised] == [7, 7]
