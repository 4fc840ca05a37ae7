"""A backup warns that it may lack writes if that is so, and never in a healthy cluster."""

import pytest

from counter.backup import backing_up
from counter.disk import database, verifying

pytestmark = pytest.mark.usefixtures("disks")

SAVE_S = 1.1  # The simulated nodes save once a second.
DAY_S = 86_400


def list_warnings(node):
    """Return what `counter-server backup` would warn of, once the node has had time to save."""
    node.network.run(SAVE_S)
    with database.connect(node.config.data) as db:
        return backing_up.list_warnings(verifying.read_meta(db), is_in_use=True, now=node.now())


@pytest.fixture
def trio(network, trio):
    trio[0].increment()
    network.run(2 * SAVE_S)
    return trio


def restart(network, node):
    """Start a stopped node again with its data file, and wait until it is ready."""
    node = network.start(node.address, ["h1:1", "h2:1", "h3:1"], file=node.release_file())
    network.wait_until(node.has_joined, timeout_s=60)
    return node


def test_no_warning_in_an_idle_cluster(network, trio):
    network.run(600)
    assert [list_warnings(node) for node in trio] == [[], [], []]


def test_no_warning_at_an_idle_node_without_peers(network):
    node = network.start("h1:1")
    node.increment()
    network.run(600)
    assert list_warnings(node) == []


def test_no_warning_during_a_rolling_restart(network, trio):
    for position, node in enumerate(trio):
        network.shut_down(node.address)
        trio[position] = restart(network, node)
        assert [list_warnings(each) for each in trio] == [[], [], []]


def test_no_warning_once_a_crashed_node_is_back(network, trio):
    network.kill("h1:1")
    network.run(600)
    trio[0] = restart(network, trio[0])
    assert [list_warnings(node) for node in trio] == [[], [], []]


def test_no_warning_just_after_the_whole_cluster_has_started(network, trio):
    for node in trio:
        network.kill(node.address)
    network.run(DAY_S)
    addresses = [node.address for node in trio]
    nodes = [network.start(node.address, addresses, file=node.release_file()) for node in trio]
    network.wait_until(lambda: all(node.has_joined() for node in nodes), timeout_s=60)
    assert [list_warnings(node) for node in nodes] == [[], [], []]


@pytest.mark.parametrize("error_s", [DAY_S, -DAY_S])
def test_no_warning_once_a_wrong_clock_has_been_corrected(network, trio, error_s):
    network.clock_errors["h1:1"] = error_s
    network.run(120)
    network.clock_errors["h1:1"] = 0
    assert list_warnings(trio[0]) == []
    network.run(600)
    assert list_warnings(trio[0]) == []


def test_warning_about_a_dead_peer_lasts_until_it_is_forgotten(network, trio):
    network.kill("h3:1")
    network.run(6)
    assert list_warnings(trio[0]) == ["h3:1 had been silent"]
    assert trio[0].request(f"POST /peers/{trio[2].id}/forget").status == 200
    assert list_warnings(trio[0]) == []


def test_warning_about_a_partition_ends_with_it(network, trio):
    network.partition({"h1:1", "h2:1"})
    network.run(6)
    assert list_warnings(trio[0]) == ["h3:1 had been silent"]
    network.heal()
    network.wait_until(network.is_healthy, timeout_s=30)
    assert list_warnings(trio[0]) == []


def test_warning_about_a_seed_lasts_until_it_responds(network):
    node = network.start("h1:1", ["h2:1"])
    node.increment()
    assert list_warnings(node) == ["the node was still joining"]
    network.wait_until(node.has_joined, timeout_s=60)
    assert list_warnings(node) == ["the node had not reached all of its --peers"]

    network.start("h2:1")
    network.wait_until(network.is_healthy, timeout_s=30)
    assert list_warnings(node) == []


def test_warning_if_there_are_no_counts(network):
    node = network.start("h1:1")
    network.wait_until(node.has_joined, timeout_s=60)
    assert list_warnings(node) == ["it has no counts at all"]
