"""What operators do every day: restore a backup, restart a node, and stop the cluster."""

from unittest import mock

import pytest

from counter.errors import PeerLoading

# Restoring


def start_loading(network, address):
    """Put a node at an address that does nothing but say that it is loading its data file."""
    network.start(address).handle_peer = mock.Mock(side_effect=PeerLoading("loading"))


@pytest.mark.parametrize("network", range(5), indirect=True)
@pytest.mark.parametrize("seed_of_third", ["h1:1", "h2:1"])
def test_empty_nodes_are_not_ready_while_a_backup_is_loading(network, seed_of_third):
    start_loading(network, "h1:1")
    empty = [network.start("h2:1", ["h1:1"]), network.start("h3:1", [seed_of_third])]
    network.run(60)
    assert not any(node.has_joined() for node in empty)

    network.kill("h1:1")
    network.start("h1:1").increment(amount=42)
    for node in empty:
        network.wait_until(node.has_joined, step_s=0.01)
        assert node.count() == 42


def test_nodes_stop_waiting_for_a_seed_that_dies_while_loading(network):
    start_loading(network, "h1:1")
    for address in ("h2:1", "h3:1"):
        network.start(address, ["h1:1", "h2:1", "h3:1"])
    network.run(30)
    network.kill("h1:1")
    network.wait_until(network.is_healthy, timeout_s=20)


def test_nodes_that_gave_up_on_a_seed_fail_fresh_reads_once_it_is_loading(network):
    for address in ("h2:1", "h3:1"):
        node = network.start(address, ["h1:1", "h2:1", "h3:1"])
    network.run(30)
    start_loading(network, "h1:1")
    network.run(5)
    assert node.request("GET /count?fresh=true").problem == "peers-dead"
