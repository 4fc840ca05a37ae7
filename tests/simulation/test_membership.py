"""Joining and failure detection. All durations are virtual, and therefore exact."""

from dataclasses import replace

import pytest

from counter.cluster.joining import DISCOVERY_GRACE_S
from counter.cluster.sync import NO_ACK
from counter.protocol.messages import JoinRequest, Member, Phase, PullRequest
from counter.protocol.rpc import Caller
from tests.simulation.network import NEVER


def nobody_is_dead(network):
    return not any(node.membership.dead() for node in network.alive())


def test_a_seed_can_be_a_name_for_several_nodes_or_a_load_balancer(network):
    addresses = ["h1:1", "h2:1", "h3:1", "h4:1"]
    network.dns["all:1"] = network.balancers["balancer:1"] = addresses
    for address in addresses[:3]:
        network.start(address, ["all:1"])
        network.run(0.3)
    network.start("h4:1", ["balancer:1"])
    network.wait_until(network.is_healthy, timeout_s=15)


@pytest.mark.parametrize("fanout", [1, 10])
def test_a_cluster_larger_than_the_fanout_converges_and_detects_failures(network, fanout):
    network.config = replace(network.config, fanout=fanout)
    nodes = [network.start(f"h{number}:1", ["h0:1"]) for number in range(14)]
    network.wait_until(network.is_healthy, timeout_s=15)
    nodes[5].increment()
    network.wait_until(network.counts_agree)
    nodes[6].paused_until = NEVER
    network.run(15)
    assert all(len(node.membership.dead()) == 1 for node in nodes if node is not nodes[6])


def test_a_sender_without_an_address_does_not_become_a_member(network):
    """A member without an address could not be probed, so its failure would go undetected."""
    node = network.start("h1:1")
    sender = Member("99999999-0000-8000", address="")
    node.membership.handle_join(JoinRequest([sender], "h1:1"), Caller(sender.id, is_retry=False))
    assert node.membership.known() == []


def test_a_node_can_move_while_its_old_address_still_leads_to_it(network, trio):
    network.kill("h3:1")
    network.balancers["h3:1"] = ["new:1"]
    network.start("new:1", ["h1:1"])
    network.wait_until(network.is_healthy, timeout_s=30)


def test_a_node_that_left_during_a_partition_does_not_stay_dead(network, trio):
    network.partition(["h1:1"])
    network.run(3)
    network.shut_down("h3:1")
    network.run(60)
    network.heal()
    network.wait_until(lambda: network.is_healthy() and nobody_is_dead(network), timeout_s=30)


def test_a_node_that_takes_over_a_data_file_replaces_its_previous_owner(network, trio):
    network.kill("h3:1")
    network.run(10)
    network.start("h4:1", file=trio[2].save())
    network.run(3)
    assert network.is_healthy()
    assert nobody_is_dead(network)


def test_a_node_started_from_a_backup_does_not_join_uninvited(network, trio):
    copy = network.start("h4:1", file=replace(trio[2].save(), is_copy=True))
    network.run(10)
    assert copy.membership.known() == []


def test_a_restart_does_not_forget_a_missing_peer(network, trio):
    network.kill("h3:1")
    network.kill("h2:1")
    network.shut_down("h1:1")
    restarted = network.start("h1:1", file=trio[0].save())
    network.run(30)
    assert {peer.id for peer in restarted.membership.dead()} == {trio[1].id, trio[2].id}


def test_an_operator_can_forget_a_dead_peer_at_any_node(network, trio):
    network.kill("h3:1")
    network.run(10)
    assert not trio[0].membership.forget(trio[1].id)
    assert trio[0].membership.forget(trio[2].id)
    network.wait_until(lambda: nobody_is_dead(network), timeout_s=3)


def test_joining_does_not_wait_for_a_seed_that_the_cluster_knows_is_dead(network, trio):
    network.partition({"h3:1"})
    network.run(20)
    network.heal()  # h3 refutes its death, so gossip about its higher incarnation circulates
    network.run(20)
    network.kill("h3:1")
    network.run(60)
    newcomer = network.start("h4:1", ["h1:1", "h3:1"])
    network.wait_until(newcomer.has_joined, timeout_s=1)


def test_an_unusable_advertised_address_is_reported_and_bypassed(network, caplog):
    """Containers on different hosts often have the same private address."""
    seeds = ["h1:1", "h2:1", "h3:1"]
    network.balancers["private:1"] = ["nowhere:1"]
    nodes = [network.start(address, seeds, advertise="private:1") for address in seeds]
    network.run(20)
    nodes[0].increment()
    network.wait_until(network.is_healthy, timeout_s=1)
    assert "--advertise" in caplog.text


def test_a_node_that_advertises_its_seeds_address_still_joins_and_warns(network, caplog):
    """This happens when a configuration is copied from the first node."""
    network.start("h1:1").increment()
    network.start("h2:1", ["h1:1"], advertise="h1:1")
    network.wait_until(network.counts_agree)
    assert "another node responds at this node's address" in caplog.text


def test_merging_two_established_clusters_logs_a_warning(network, trio, caplog):
    trio[0].increment()
    network.start("other:1").increment()
    network.start("h4:1", ["h1:1"]).increment()
    network.run(5)
    assert "merging two clusters" not in caplog.text
    network.start("bridge:1", ["h1:1", "other:1"])
    network.run(5)
    assert "merging two clusters" in caplog.text


def test_a_bridge_warns_even_before_it_has_received_either_clusters_counts(network, caplog):
    clusters = [network.start("h1:1"), network.start("other:1")]
    bridge = network.start("bridge:1")
    for node in clusters:
        node.increment()
        ack = replace(NO_ACK, vector=node.store.vector(), phase=Phase.READY)
        request = PullRequest(ack, wants_replica=False)
        bridge.replicator.handle_pull(request, Caller(node.id, is_retry=False))
    assert "merging two clusters" in caplog.text


def test_a_partitioned_node_keeps_cluster_time_when_its_clock_jumps(network, trio):
    network.partition(["h1:1"])
    network.run(20)
    network.clock_errors["h1:1"] = 1e6
    network.run(20)
    assert trio[0].has_correct_time


def test_a_clock_that_can_no_longer_be_read_loses_its_vote(network):
    network.clock_errors["h2:1"] = 1e6
    node = network.start("h1:1")
    network.start("h2:1", ["h1:1"])
    network.wait_until(lambda: not node.knows_time)
    network.cut_links.add(("h1:1", "h2:1"))  # h2 can still connect, so it stays active
    network.clock_errors.clear()
    network.wait_until(lambda: node.has_correct_time, timeout_s=2 * network.config.peer_timeout)


def test_a_seed_that_is_waiting_for_its_own_seed_does_not_make_a_node_ready(network):
    first = network.start("h1:1")
    first.increment(amount=100)
    first.paused_until = network.now + 4
    later = [network.start(f"h{number}:1", [f"h{number - 1}:1"]) for number in (2, 3, 4)]
    for node in reversed(later):
        network.wait_until(node.has_joined)
        assert node.store.values() == {"a": 100}


def test_a_node_without_seeds_is_found_quickly_after_a_long_outage(network):
    network.start("h1:1")
    network.start("h2:1", ["h1:1"]).increment()
    for outage_s in (600, 601, 602):
        network.wait_until(network.is_healthy)
        network.shut_down("h1:1")
        network.run(outage_s)
        restarted = network.start("h1:1")
        has_counts = restarted.store.values
        network.wait_until(has_counts, timeout_s=DISCOVERY_GRACE_S)
