"""Scenarios in which two node ids have one address; see counter/cluster/incarnations.py.

After a restart, the cluster has to forget the old id. But if a wrong option gives two running nodes
one address, it has to keep both, and refuse what it cannot do safely. sales.py explains the
statuses that sell() returns.
"""

import pytest

from counter.cluster import messages
from counter.cluster.protocol import HEARTBEAT
from tests.scenarios.sales import ADDRESSES, UNTIL_DEAD_S, list_problems, sell, start_cluster


def read_fresh(node):
    return node.request("GET /count/a?fresh=true&timeout=1")


def assert_works(*nodes):
    for node in nodes:
        assert read_fresh(node).status == 200
        assert sell(node, timeout_s=1).status == 200
        assert list_problems(node) == []


def forget_as_advised(dead, *, at):
    path = f"/peers/{dead.id}/forget"
    assert path in list_problems(at)[0]
    assert at.request(f"POST {path}").status == 200


# An address that leads to a different node on every machine, or to none


@pytest.mark.parametrize("advertised", [["local:1"] * 2, ["h1:1", "local:1", "local:1"]])
def test_nodes_that_share_a_loopback_address_neither_oversell_nor_give_fresh_reads(
    network, loopback, advertised
):
    nodes = [
        network.start(address, ["h1:1"], advertise=advertise)
        for address, advertise in zip(ADDRESSES, advertised, strict=False)
    ]
    network.run(15)

    assert not network.try_wait_until(lambda: not network.members_agree(), timeout_s=3)
    assert sum(sell(node, seats=1).status in (200, 202) for node in nodes) <= 1
    assert {read_fresh(node).status for node in nodes} == {504}


def test_a_node_does_not_claim_the_token_of_a_silent_holder_that_shares_its_address(
    network, loopback
):
    """The holder is silent twice: when the other node has just started, and in a partition."""
    network.start("h1:1", file=network.new_path())
    holder = network.start("h2:1", ["h1:1"], advertise="local:1")
    network.run(13.5)
    assert sell(holder).status == 200

    other = network.start("h3:1", ["h1:1"], advertise="local:1")
    assert sell(other).status == 504
    network.partition([holder.address])
    network.run(UNTIL_DEAD_S)
    assert sell(other).status == 504


def test_a_sale_fails_if_a_peer_with_the_same_address_has_unseen_writes(network, loopback):
    first, second = [network.start(each, ["h1:1"], advertise="local:1") for each in ADDRESSES[:2]]
    network.run(15)
    second.increment()
    assert sell(first, seats=1).status == 504


def test_nodes_that_cannot_sync_do_not_sell_a_seat_twice(network):
    """Their heartbeats pass, but must not confirm a claim: the sale could never leave its node."""
    seeds = ADDRESSES[:2]
    first, _ = [network.start(each, seeds, advertise="nowhere:1") for each in seeds]
    network.run(15)
    assert sell(first, seats=1).status == 504

    for address in seeds:
        network.shut_down(address)
    first, _ = start_cluster(network, 2)
    assert sell(first, seats=1).status == 200


# A misconfigured node, whose --advertise was copied from another node


def test_a_node_that_advertises_the_address_of_another_sells_nothing(network):
    """If it held the token, its peers could conclude that it is gone, and claim a second token."""
    first, second = start_cluster(network, 2)
    assert sell(first).status == 200  # A later claim would have to wait for h3.
    misconfigured = network.start("h3:1", ADDRESSES[:2], advertise=first.address)
    network.wait_until(misconfigured.has_joined)

    assert "correct --advertise" in sell(misconfigured).body["detail"]
    assert sell(first).status == sell(second).status == 200


def test_a_running_node_with_a_wrong_address_is_never_forgotten(network):
    start_cluster(network, 2)
    network.start("h3:1", ADDRESSES[:2], advertise="h1:1")
    network.run(3)
    assert not network.try_wait_until(lambda: not network.members_agree(), timeout_s=10)


def test_both_nodes_report_that_they_share_an_address(network):
    nodes = [network.start(address, ["h1:1"], advertise="h1:1") for address in ("h1:1", "h2:1")]
    network.run(7)
    [at_seed], [at_misconfigured] = [list_problems(node) for node in nodes]
    assert at_seed.startswith("cannot connect to h1:1; two nodes have that address")
    assert at_misconfigured.startswith(
        "gets no calls from peers at h1:1; check its --host, its --advertise"
    )


def test_a_failed_sale_names_the_shared_address_instead_of_advising_to_forget(network):
    nodes = start_cluster(network, 2)
    network.start("h3:1", ADDRESSES[:2], advertise="h1:1")
    network.run(UNTIL_DEAD_S)
    for node in nodes:
        detail = sell(node).body["detail"]
        assert "h1:1; two nodes have that address" in detail
        assert "forget" not in detail


def test_sales_resume_once_the_holders_wrong_address_is_corrected(network):
    """The misconfigured node gets the token while the true owner of its address is down."""
    _, second = start_cluster(network, 2)
    assert sell(second).status == 200
    misconfigured = network.start("h3:1", ADDRESSES[:2], advertise="h1:1")
    network.run(3)
    network.shut_down("h1:1")
    network.run(2)
    assert sell(misconfigured).status == 200
    first = network.start("h1:1", ADDRESSES[:2])
    network.run(60)
    assert sell(second).status == 504
    assert "--advertise" in list_problems(second)[0]

    network.shut_down("h3:1")
    corrected = network.start("h3:1", ADDRESSES[:2])
    network.wait_until(network.is_healthy)
    assert_works(first, second, corrected)


def test_a_node_advises_to_forget_a_dead_peer_that_had_its_address(network):
    first, misconfigured = [
        network.start(each, ["h1:1"], advertise="h1:1") for each in ADDRESSES[:2]
    ]
    network.run(5)
    network.kill(misconfigured.address)
    network.run(60)

    forget_as_advised(misconfigured, at=first)
    assert_works(first)


# Restarts after a crash


def restart_with_a_late_heartbeat(network, node, *, receiver):
    """Crash and restart a node, and then deliver its last heartbeat. Return the new node."""
    heartbeat = messages.new_heartbeat(node.app.cluster, node.store, receiver.address)
    network.kill(node.address)
    restarted = network.start(node.address, [receiver.address])
    network.run(2)
    receiver.handle_peer(HEARTBEAT, heartbeat)
    return restarted


def test_a_restarted_node_reports_no_problem_with_its_old_id(network, trio):
    network.kill("h3:1")
    network.cut_links |= {("h1:1", "h3:1"), ("h2:1", "h3:1")}  # so that they notice it late
    network.run(0.5)
    restarted = network.start("h3:1", ["h1:1"])
    network.run(2)
    assert list_problems(restarted) == []


def test_a_node_at_a_crashed_peers_address_recovers_after_the_peer_timeout(network, disks):
    """Both nodes crash, and only the second one's file returns, at the first one's address."""
    first, second = start_cluster(network, 2)
    network.run(3)
    network.kill(first.address)
    network.kill(second.address)
    moved = network.start(first.address, file=second.release_file(), peer_timeout=30)
    network.run(15)
    assert read_fresh(moved).status == 504
    assert list_problems(moved)

    network.run(20)
    assert_works(moved)


def test_sales_resume_after_a_restart_despite_a_late_heartbeat_of_the_old_id(network, trio):
    """The heartbeat makes the old holder seem to run beside the new node, until it is dead."""
    assert sell(trio[2]).status == 200
    restarted = restart_with_a_late_heartbeat(network, trio[2], receiver=trio[0])
    network.run(UNTIL_DEAD_S)
    assert_works(trio[0], trio[1], restarted)


def test_sales_resume_after_a_restart_despite_a_hanging_heartbeat_to_the_old_id(network):
    """Until that heartbeat has timed out, h1 sends no other to the restarted node's address."""
    first, _ = start_cluster(network, 2)
    network.kill("h2:1")
    del network.nodes["h2:1"]  # Calls time out instead of being refused.
    first.app.gossip.send_heartbeat("h2:1")
    network.run(0.5)
    restarted = network.start("h2:1", ["h1:1"])
    network.run(network.config.peer_timeout)
    assert_works(restarted, first)


def test_a_node_advises_to_forget_its_old_id_if_no_peer_is_left_to_do_so(network):
    first, crashed = start_cluster(network, 2)
    restarted = restart_with_a_late_heartbeat(network, crashed, receiver=first)
    network.run(2)
    network.shut_down(first.address)
    network.run(60)

    assert "not itself, but an earlier node" in list_problems(restarted)[0]
    forget_as_advised(crashed, at=restarted)
    assert_works(restarted)
