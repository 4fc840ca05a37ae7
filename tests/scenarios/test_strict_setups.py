"""Scenarios for what the guide to seats promises under "Before you go live"."""

import pytest

from tests.scenarios.sales import ADDRESSES, UNTIL_DEAD_S, sell, start_cluster

DNS_NAME = "counter-nodes:1"


@pytest.fixture(params=[ADDRESSES, [DNS_NAME]], ids=["a list", "a DNS name"])
def seeds(request, network):
    """Return a --peers that names all nodes. As on Kubernetes, the name lists unready ones too."""
    network.dns[DNS_NAME] = ADDRESSES
    return request.param


@pytest.fixture
def nodes(network, disks, seeds):
    started = [network.start(address, seeds) for address in ADDRESSES]
    network.wait_until(network.is_healthy)
    return started


def test_a_lost_disk_loses_no_sale_while_another_node_is_stopped(network, seeds, nodes):
    network.shut_down("h3:1")
    assert sell(nodes[0], seats=1).status == 200

    network.kill("h1:1")
    rebuilt = network.start("h1:1", seeds)
    network.wait_until(rebuilt.has_joined)
    assert sell(rebuilt, seats=1).status == 409


def test_a_node_with_a_new_disk_sells_nothing_while_the_others_are_cut_off(network, seeds, nodes):
    assert sell(nodes[0], seats=1).status == 200

    network.kill("h1:1")
    network.partition(["h1:1"])
    rebuilt = network.start("h1:1", seeds)
    network.wait_until(rebuilt.has_joined, timeout_s=2 * rebuilt.config.join_timeout)
    assert sell(rebuilt, seats=1).status == 504

    network.heal()
    network.wait_until(lambda: network.is_healthy() and not rebuilt.peers.dead())
    assert sell(rebuilt, seats=1).status == 409


def test_one_of_two_nodes_sells_alone_while_the_other_is_stopped(network, disks):
    first, _ = start_cluster(network, 2)
    network.shut_down("h2:1")
    reply = sell(first)
    assert (reply.status, reply.body["durable"]) == (200, True)


@pytest.mark.parametrize(("holder", "status"), [(0, 202), (1, 504)])
def test_a_crash_of_either_of_two_nodes_stops_sales_until_it_is_forgotten(
    network, disks, holder, status
):
    survivor, crashed = pair = start_cluster(network, 2)
    assert sell(pair[holder]).status == 200
    network.kill(crashed.address)
    network.run(UNTIL_DEAD_S)
    assert sell(survivor).status == status

    assert survivor.request(f"POST /peers/{crashed.id}/forget").status == 200
    assert sell(survivor).status == 200
