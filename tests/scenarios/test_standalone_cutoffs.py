"""A node that has run standalone with a short --keep cannot delete a cluster's history by joining.

A node that expires windows writes a *cutoff*: a replicated low-water mark that makes the other
nodes delete the same windows. Within a cluster that is safe, because expiry follows the longest
--keep. But a standalone node (one without peers) knows only its own. So its cutoffs are marked, and
a node that has data refuses a sync in which such a cutoff covers windows that it keeps; see
counter/cluster/validation.py.

Many of these tests count 7 visits in the first minute, and check that the 7 survives. A node keeps
one past minute unless it is given LONG_KEEP. Time is virtual; conftest.py describes the fixtures.
"""

import pytest

from tests.scenarios.expiry import (
    DAY_S,
    LONG_KEEP,
    REMOVED_WITHIN_S,
    UNTIL_WINDOW_DELETED_S,
    read_first_minute,
    restart,
)
from tests.simulation.network import CONVERGE_S, EPOCH_S

pytestmark = pytest.mark.usefixtures("short_lifetimes")


@pytest.fixture
def standalone(network, disks):
    """Return a standalone node that has expired the first minute, which h1 and h2 still keep."""
    for address in "h1:1", "h2:1":
        network.start(address, ["h1:1"], keep=LONG_KEEP)
    network.nodes["h1:1"].increment("visits@1m", 7)
    node = network.start("h9:1")
    node.increment("other@1m")
    network.run(UNTIL_WINDOW_DELETED_S)
    return node


# The cluster refuses the cutoff


@pytest.mark.parametrize("is_a_copy", [False, True])
def test_a_standalone_node_cannot_impose_its_shorter_retention_on_a_cluster(
    network, disks, is_a_copy, caplog
):
    nodes = [network.start(address, ["h1:1"], keep=LONG_KEEP) for address in ("h1:1", "h2:1")]
    nodes[0].increment("visits@1m", 7)
    network.run(CONVERGE_S)

    # A standalone node, either empty or started from a backup, expires the first minute.
    standalone = network.start("h3:1", file=nodes[0].back_up() if is_a_copy else None)
    standalone.increment_many({"visits@1m": 1, "test": 1})
    # Once this deletion is garbage collected, the node sends its whole table to any new peer.
    standalone.request("DELETE /count/test")
    network.run(UNTIL_WINDOW_DELETED_S)
    assert standalone.count("visits@1m", EPOCH_S) == 0

    # It then tries to join the cluster, which still keeps that minute.
    restart(network, standalone, ["h1:1"])
    network.run(REMOVED_WITHIN_S)
    assert [read_first_minute(node) for node in nodes] == [7, 7]
    assert "a node that ran alone has deleted windows of *@1m that the cluster keeps" in caplog.text


@pytest.mark.parametrize("seed", ["h1:1", "h9:1"])
def test_a_new_node_gets_the_clusters_windows_even_if_its_seed_was_standalone(
    network, standalone, seed
):
    restart(network, standalone, ["h1:1"])
    network.run(20)
    node = network.start("h3:1", [seed], keep=LONG_KEEP)
    network.run(20)
    assert read_first_minute(node) == 7


def test_a_standalone_node_cannot_delete_what_was_counted_across_a_partition(network, standalone):
    """h1 must refuse the cutoff although only h2, which is unreachable, has the new window."""
    network.partition(["h2:1"])
    network.nodes["h2:1"].increment("counted@1m", 7)
    counted_at = network.true_time()

    # The standalone node expires that same minute, and contacts h1 before the partition heals.
    standalone.increment("other@1m")
    network.run(UNTIL_WINDOW_DELETED_S)
    restart(network, standalone, ["h1:1"], keep=LONG_KEEP)
    network.run(20)
    network.heal()
    network.run(REMOVED_WITHIN_S)
    assert network.nodes["h1:1"].count("counted@1m", counted_at) == 7


def test_a_member_that_restarts_next_to_a_standalone_node_keeps_its_windows(network, standalone):
    restart(network, standalone, ["h2:1"])
    network.run(20)
    network.partition(["h2:1", "h9:1"])
    member = restart(network, network.nodes["h2:1"], ["h1:1"], keep=LONG_KEEP)
    network.run(20)
    network.heal()
    network.run(REMOVED_WITHIN_S)
    assert read_first_minute(member) == 7


def test_a_standalone_node_whose_backup_began_the_cluster_cannot_delete_windows(network, disks):
    """The two nodes share their early writes, but h9 wrote its cutoff after the backup was made."""
    standalone = network.start("h9:1")
    standalone.increment("visits@1m", 7)
    network.run(CONVERGE_S)
    node = network.start("h1:1", file=standalone.back_up(), keep=LONG_KEEP)
    network.run(UNTIL_WINDOW_DELETED_S)
    restart(network, standalone, ["h1:1"], keep=LONG_KEEP)
    network.run(20)
    assert read_first_minute(node) == 7


def test_a_new_node_that_hears_a_standalone_node_first_waits_for_its_other_seed(
    network, standalone
):
    """For its first two seconds, h3 can reach only the node that has deleted the first minute."""
    restart(network, standalone, ["h1:1"], keep=LONG_KEEP)
    node = network.start("h3:1", ["h1:1", "h9:1"], keep=LONG_KEEP)
    network.partition(["h1:1", "h2:1"])
    network.run(2)
    network.heal()
    network.run(20)
    assert read_first_minute(node) == 7


@pytest.mark.parametrize("member_restarts", [False, True])
def test_a_standalone_node_cannot_delete_windows_through_a_first_node_that_restarts_empty(
    network, standalone, member_restarts
):
    """An empty node may accept the standalone node's cutoff. h2 must refuse it from h1 as well."""
    network.kill("h1:1")
    network.partition(["h2:1"])
    network.start("h1:1", keep=LONG_KEEP)
    restart(network, standalone, ["h1:1"])
    network.run(3)

    network.heal()
    if member_restarts:
        restart(network, network.nodes["h2:1"], ["h1:1"], keep=LONG_KEEP)
    network.run(REMOVED_WITHIN_S)
    assert read_first_minute(network.nodes["h2:1"]) == 7


def test_a_standalone_node_is_still_refused_after_it_has_found_a_peer(network, standalone):
    """With h3 as a peer, the node writes an ordinary cutoff, which must not hide its first one."""
    network.partition(["h3:1", standalone.address])
    network.start("h3:1", ["h1:1", "h2:1"])
    standalone = restart(network, standalone, ["h3:1"])
    network.run(20)
    standalone.increment("other@1m")
    network.run(UNTIL_WINDOW_DELETED_S)

    network.heal()
    network.run(REMOVED_WITHIN_S)
    assert read_first_minute(network.nodes["h1:1"]) == 7


def test_a_refused_standalone_node_does_not_count_as_a_second_copy(network, standalone, caplog):
    """h3 refuses that node's rows, so the cluster could not get a write back from it."""
    member = network.start("h3:1", ["h1:1", "h2:1", standalone.address], keep=LONG_KEEP)
    network.run(15)
    network.partition([member.address, standalone.address])
    network.run(15)
    assert member.request("POST /increment/a?acks=2").status == 202
    network.shut_down(member.address)
    assert "stopping before the peers have confirmed" in caplog.text


# Nodes that must not be refused


def test_a_node_that_ran_standalone_with_the_same_keep_is_accepted(network, disks, trio):
    trio[0].increment()
    node = network.start("h4:1")
    node.increment_many({"a": 1, "visits@1m": 1})
    network.run(UNTIL_WINDOW_DELETED_S)
    restart(network, node, ["h1:1"])
    network.wait_until(network.is_healthy)
    assert trio[0].count() == 2


def test_a_node_that_has_expired_windows_on_its_own_joins_nodes_with_the_same_keep(network, disks):
    for address in "h1:1", "h2:1":
        network.start(address).increment_many({"visits@1m": 1, "a": 1})
    network.run(UNTIL_WINDOW_DELETED_S)
    network.start("h3:1", ["h1:1", "h2:1"])
    network.wait_until(network.is_healthy)
    assert [node.count() for node in network.alive()] == [2, 2, 2]


@pytest.mark.parametrize("network", range(1, 5), indirect=True)
def test_a_single_node_can_grow_into_a_cluster_with_a_longer_keep(network, caplog):
    """New nodes are empty and have nothing to lose, so they accept the first node's cutoff."""
    network.start("h1:1").increment("visits@1m", 7)
    network.run(UNTIL_WINDOW_DELETED_S)
    nodes = [network.start("h2:1", ["h1:1"], keep=LONG_KEEP)]
    network.wait_until(network.is_healthy)
    assert "ran alone" not in caplog.text
    nodes += [network.start(address, ["h1:1"], keep=LONG_KEEP) for address in ("h3:1", "h4:1")]
    network.wait_until(network.is_healthy)
    assert [read_first_minute(node) for node in nodes] == ["window-expired"] * 3


def test_keep_can_be_raised_by_replacing_every_node_of_a_cluster_that_began_standalone(network):
    """The cluster still has the cutoff that h1 wrote while standalone. New nodes must accept it."""
    network.start("h1:1").increment("visits@1m")
    network.run(UNTIL_WINDOW_DELETED_S)
    for address in "h2:1", "h3:1":
        network.wait_until(network.start(address, ["h1:1"]).has_joined)
    for number, node in enumerate(network.alive()):
        network.shut_down(node.address)
        seeds = [other.address for other in network.alive()]
        network.wait_until(network.start(f"new{number}:1", seeds, keep=LONG_KEEP).has_joined)


def test_a_node_with_a_short_keep_rejoins_after_booting_offline_with_a_fast_clock(network, disks):
    """If h3 expired windows as a standalone node meanwhile, the cluster would refuse it."""
    network.start("h1:1", keep=LONG_KEEP).increment("visits@1m", 7)
    network.start("h2:1", ["h1:1"])
    short = network.start("h3:1", ["h1:1"])
    network.run(5 * 60)

    # h3 reboots without a network, and with a clock that is eight days fast.
    network.shut_down("h3:1")
    network.partition(["h3:1"])
    network.clock_errors["h3:1"] = 8 * DAY_S
    network.start("h3:1", ["h1:1"], file=short.release_file())
    network.run(60)

    network.clock_errors.clear()
    network.heal()
    network.wait_until(network.is_healthy, timeout_s=60)


def test_a_node_that_cannot_open_connections_is_not_mistaken_for_a_standalone_node(network, disks):
    """h1 can only accept connections. h2 must still sync with it after raising --keep."""
    network.cut_links |= {("h1:1", "h2:1"), ("h1:1", "h3:1")}
    first = network.start("h1:1")
    second, _ = [network.start(address, ["h1:1"]) for address in ("h2:1", "h3:1")]
    network.run(15)

    # h2 is down while a window expires.
    first.increment("visits@1m")
    network.run(CONVERGE_S)
    network.shut_down(second.address)
    network.run(UNTIL_WINDOW_DELETED_S)

    first.increment("a")
    second = restart(network, second, ["h1:1"], keep=LONG_KEEP)
    network.run(20)
    assert second.count("a") == 1
