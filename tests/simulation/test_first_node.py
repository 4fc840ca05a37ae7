"""Scenarios in which the first node, which has no --peers, stops and then restarts or is retired.

Without a data file, such a node knows no other, so its former peers have to call it. But whichever
node answers those calls joins the cluster, so they must end once the address may have been reused.
"""

import pytest

from counter.cluster.membership import EXPECT_BACK_S

SELL = "POST /increment/seats?max=5&strict=true"


@pytest.fixture
def chain(network):
    """Return the quick start's nodes, each of which has joined through the one before."""
    nodes = [network.start("h1:1"), network.start("h2:1", ["h1:1"])]
    nodes.append(network.start("h3:1", ["h2:1"]))
    network.wait_until(network.is_healthy)
    return nodes


@pytest.fixture
def survivors(network, chain):
    """Stop h2 and then h1. Return two remaining nodes, neither of which has h1 as a seed."""
    fourth = network.start("h4:1", ["h3:1"])
    chain[0].increment()
    network.wait_until(network.is_healthy)
    network.shut_down("h2:1")
    network.shut_down("h1:1")
    return chain[2], fourth


def is_joined_by_new_node(network, address="h1:1"):
    scratch = network.start(address)
    network.run(10)
    return bool(scratch.peers.listed())


@pytest.mark.parametrize("outage_s", [0, 3, EXPECT_BACK_S - 10])
def test_a_restarted_first_node_finds_the_cluster_although_the_second_is_down(
    network, chain, outage_s
):
    assert [chain[0].request(SELL).status for _ in range(6)] == [200] * 5 + [409]
    network.shut_down("h2:1")
    network.shut_down("h1:1")
    network.run(outage_s)

    restarted = network.start("h1:1")
    network.wait_until(restarted.has_joined)
    assert restarted.request("GET /count/seats?fresh=true").body["count"] == 5
    assert restarted.request(SELL).status == 409


def test_the_calls_end_after_ten_minutes(network, survivors):
    network.run(EXPECT_BACK_S + 1)
    assert survivors[0].request("GET /peers").body["departed"] == []
    assert not is_joined_by_new_node(network)


def test_forgetting_the_first_node_at_one_node_ends_the_calls_of_all(network, survivors):
    (departed,) = survivors[0].request("GET /peers").body["departed"]
    assert departed["address"] == "h1:1"
    assert survivors[0].request(f"POST /peers/{departed['id']}/forget").status == 200
    network.run(2)
    assert not is_joined_by_new_node(network)


def test_a_node_that_has_restarted_since_does_not_call(network, disks, survivors):
    for node in survivors:
        network.shut_down(node.address)
        network.start(node.address, ["h3:1", "h4:1"], file=node.release_file())
        network.wait_until(network.is_healthy)
    assert not is_joined_by_new_node(network)


def test_a_first_node_that_has_come_back_with_seeds_is_retired_like_any_other(network, survivors):
    network.start("h1:1", ["h3:1"])
    network.wait_until(network.is_healthy)
    network.shut_down("h1:1")
    assert not is_joined_by_new_node(network)


def test_a_crashed_first_node_is_not_called_once_it_is_forgotten(network, chain):
    network.shut_down("h2:1")
    network.kill("h1:1")
    network.wait_until(chain[2].peers.dead)
    assert chain[2].request(f"POST /peers/{chain[0].id}/forget").status == 200
    network.run(3)
    assert not is_joined_by_new_node(network)


def test_a_node_with_seeds_is_not_called_after_it_has_left(network, chain):
    network.shut_down("h3:1")
    assert not is_joined_by_new_node(network, "h3:1")
