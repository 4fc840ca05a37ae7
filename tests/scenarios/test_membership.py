"""Scenarios for joining a cluster, detecting failed nodes, and removing them from the member list.

Many of them check one of two rules. Unless its seeds stay silent, a new node must not report ready
(has_joined) before it has the cluster's counts, or a rolling restart could stop the last node that
has them. And a node that has left or been replaced must not stay listed as dead, since a dead peer
blocks fresh reads and garbage collection. peers.py and counter/node/joining.py have the mechanisms.

Time is virtual, so durations are exact. By default, heartbeats go out every second, a silent peer
is dead after 5 seconds, and a new node waits 10 seconds for its seeds. network.start() takes a
node's address and then its seeds. See conftest.py for the fixtures.
"""

import itertools
import re
from collections import Counter
from dataclasses import replace

import pytest

from counter.api.readiness import HOLD_S
from counter.cluster import messages, protocol
from counter.crdt.table import Delta
from counter.disk import database, verifying
from counter.errors import PeerRefused
from tests.helpers import PROGRAM
from tests.simulation.network import NEVER, Network


def nobody_is_dead(network):
    return not any(node.peers.dead() for node in network.alive())


def test_a_seed_can_be_a_name_for_several_nodes_or_a_load_balancer(network):
    addresses = ["h1:1", "h2:1", "h3:1", "h4:1"]
    network.dns["all:1"] = network.balancers["balancer:1"] = addresses
    for address in addresses[:3]:
        network.start(address, ["all:1"])
        network.run(0.3)
    network.start("h4:1", ["balancer:1"])
    network.wait_until(network.is_healthy, timeout_s=15)


@pytest.mark.parametrize("fanout", [2, 3])
def test_a_cluster_larger_than_the_fanout_converges_and_detects_failures(network, fanout):
    network.config = replace(network.config, fanout=fanout)
    nodes = [network.start(f"h{number}:1", ["h0:1"]) for number in range(14)]
    network.wait_until(network.is_healthy, timeout_s=15)
    nodes[5].increment()
    network.wait_until(network.counts_agree)
    nodes[6].paused_until = NEVER
    network.run(15)
    assert all(len(node.peers.dead()) == 1 for node in nodes if node is not nodes[6])


def test_a_node_can_move_while_its_old_address_still_leads_to_it(network, trio):
    network.kill("h3:1")
    network.balancers["h3:1"] = ["new:1"]
    network.start("new:1", ["h1:1"])
    network.wait_until(network.is_healthy, timeout_s=30)


def test_a_node_that_left_during_a_partition_does_not_stay_dead(network, trio):
    """h1 misses h3's departure and declares it dead, until h2's member list corrects that."""
    network.partition(["h1:1"])
    network.run(3)
    network.shut_down("h3:1")
    network.run(60)
    network.heal()
    network.wait_until(lambda: network.is_healthy() and nobody_is_dead(network), timeout_s=30)


def test_a_node_that_starts_from_a_backup_without_seeds_does_not_join_the_old_cluster(
    network, disks, trio
):
    copy = network.start("h4:1", file=trio[2].back_up())
    network.run(10)
    assert copy.peers.current() == []


def test_a_restart_does_not_forget_a_missing_peer(network, disks, trio):
    network.kill("h3:1")
    network.kill("h2:1")
    network.shut_down("h1:1")
    restarted = network.start("h1:1", file=trio[0].release_file())
    network.run(30)
    assert {peer.id for peer in restarted.peers.dead()} == {trio[1].id, trio[2].id}


def test_a_peer_is_not_logged_as_active_just_for_being_in_the_file(network, disks, trio, caplog):
    for node in trio:
        network.kill(node.address)
    caplog.set_level("INFO")
    network.start("h1:1", file=trio[0].release_file())
    network.run(10)
    assert "peer loaded from the data file: addr=h2:1" in caplog.text
    assert "peer active" not in caplog.text

    network.start("h2:1", file=trio[1].release_file())
    network.wait_until(lambda: "peer active: addr=h2:1" in caplog.text)


def test_an_operator_can_forget_a_dead_peer_at_any_node(network, trio):
    network.kill("h3:1")
    network.run(10)
    assert trio[0].request(f"POST /peers/{trio[1].id}/forget").status == 404
    assert trio[0].request(f"POST /peers/{trio[2].id}/forget").status == 200
    network.wait_until(lambda: nobody_is_dead(network), timeout_s=3)


def test_joining_does_not_wait_for_a_seed_that_the_cluster_knows_is_dead(network, trio):
    network.partition({"h3:1"})
    network.run(20)
    network.heal()  # h3 comes back to life
    network.run(20)
    network.kill("h3:1")
    network.run(60)
    newcomer = network.start("h4:1", ["h1:1", "h3:1"])
    network.wait_until(newcomer.has_joined, timeout_s=1)


def test_a_node_that_advertises_its_seeds_address_still_gets_the_counts(network):
    """This happens when a configuration is copied from the first node."""
    network.start("h1:1").increment()
    network.start("h2:1", ["h1:1"], advertise="h1:1")
    network.wait_until(network.counts_agree)


def test_a_seed_that_is_waiting_for_its_own_seed_does_not_make_a_node_ready(network):
    """The seeds form a chain that ends at h1, which has the only counts and hangs for 4 seconds."""
    first = network.start("h1:1")
    first.increment(amount=100)
    first.paused_until = network.now + 4
    later = [network.start(f"h{number}:1", [f"h{number - 1}:1"]) for number in (2, 3, 4)]
    for node in reversed(later):
        network.wait_until(node.has_joined)
        assert node.count() == 100


@pytest.mark.parametrize("network", range(2), indirect=True)
@pytest.mark.parametrize("outage_s", [0, 0.3, 3, 100])
@pytest.mark.parametrize("stop", [Network.kill, Network.shut_down])
def test_a_restarted_first_node_is_never_ready_without_the_counts(network, stop, outage_s):
    """h0 has no seeds, so it restarts knowing no peers, and must wait for one to contact it."""
    network.start("h0:1").increment()
    for number in range(1, 3 if outage_s > 9 else 8):
        network.start(f"h{number}:1", [f"h{number - 1}:1"])
    network.run(5 + network.rng.random())

    stop(network, "h0:1")
    network.run(outage_s)
    restarted = network.start("h0:1")
    network.wait_until(restarted.has_joined, step_s=0.01)
    assert restarted.count() == 1


@pytest.mark.parametrize("network", range(10), indirect=True)
def test_a_restarted_first_node_is_found_by_a_peer_that_has_many_seeds(network):
    """h0 waits only about a second to be contacted, so h1 must try all its seeds that often."""
    others = [f"h{number}:1" for number in range(2, 9)]
    network.start("h0:1").increment()
    network.start("h1:1", ["h0:1", *others])
    for address in others:
        network.start(address, ["h1:1"])
    network.run(5 + network.rng.random())

    network.kill("h0:1")
    restarted = network.start("h0:1")
    network.wait_until(restarted.has_joined, step_s=0.01)
    assert restarted.count() == 1


def test_an_absent_seed_is_tried_once_a_second(network):
    network.start("gone:1").alive = False
    network.start("h1:1", ["gone:1"])
    network.run(100)
    assert 100 <= len(network.calls) <= 101


def test_each_node_sends_only_a_few_heartbeats_per_round(network):
    for number in range(20):
        network.start(f"h{number}:1", ["h0:1"])
    network.wait_until(network.is_healthy)
    network.run(2)
    for _ in range(5):
        network.calls.clear()
        network.run(1)
        calls_by_node = Counter(call.source for call in network.calls)
        assert max(calls_by_node.values()) <= 2 * network.config.fanout + 1
        assert network.members_agree()


def test_a_crashed_peer_is_unreachable_at_once_and_dead_after_the_timeout(network, trio):
    network.kill("h3:1")
    network.wait_until(lambda: len(trio[0].peers.reachable()) == 1, timeout_s=1.1)
    assert trio[0].peers.dead() == []
    network.wait_until(trio[0].peers.dead, timeout_s=network.config.peer_timeout + 1)


def test_no_peer_is_declared_dead_when_one_message_in_twenty_is_lost(network, caplog):
    caplog.set_level("INFO")
    for number in range(12):
        network.start(f"h{number}:1", ["h0:1"])
    network.run(3)
    network.loss = 0.05
    network.run(30)
    assert "peer dead" not in caplog.text


@pytest.mark.parametrize("seed", ["hung:1", "down:1", "unresolved:1"])
def test_the_join_timeout_bounds_the_wait_for_a_seed(network, caplog, seed):
    network.start("hung:1").paused_until = NEVER
    network.start("down:1").alive = False
    network.dns["unresolved:1"] = []
    node = network.start("h1:1", [seed])
    assert network.wait_until(node.has_joined, 20) == pytest.approx(10, abs=0.1)
    assert f"continuing without a peer: addr={seed}; start that node" in caplog.text


def test_a_node_stays_unready_for_as_long_as_its_seed_rejects_it(network):
    """--join-timeout does not apply, or a node with the wrong secret would form a new cluster."""

    def reject(*_):
        raise PeerRefused("wrong secret")

    network.start("h1:1").handlers[protocol.HEARTBEAT] = reject
    node = network.start("h2:1", ["h1:1"])
    network.run(60)
    assert not node.has_joined()
    assert "h1:1: wrong secret" in node.request("GET /readyz").body["detail"]

    # A seed that stops responding has not accepted the node either.
    network.kill("h1:1")
    assert not network.try_wait_until(node.has_joined, timeout_s=60)

    network.start("h1:1")
    network.wait_until(node.has_joined)


def test_joining_does_not_wait_for_a_peer_behind_another_nat(network):
    """h2 and h3 advertise addresses that nobody can connect to, so they can never sync directly."""
    network.start("h1:1").increment()
    network.start("h2:1", ["h1:1"], advertise="private:2")
    network.run(3)
    newcomer = network.start("h3:1", ["h1:1"], advertise="private:3")
    network.wait_until(newcomer.has_joined, timeout_s=3)


# A load balancer as the only seed


@pytest.mark.parametrize("network", range(10), indirect=True)
def test_nodes_whose_only_seed_is_a_load_balancer_form_one_cluster(network):
    network.balancers["balancer:1"] = ["h1:1", "h2:1", "h3:1", "h4:1"]
    for address in network.balancers["balancer:1"]:
        network.start(address, ["balancer:1"])
    network.wait_until(network.is_healthy, timeout_s=15)


@pytest.mark.parametrize("network", range(10), indirect=True)
def test_new_nodes_that_a_balancer_leads_to_each_other_are_not_ready_without_the_counts(network):
    """Two empty nodes that have only met each other look like a new cluster, but h1 has counts."""
    network.start("h1:1").increment()
    network.run(3)
    network.balancers["balancer:1"] = ["h1:1", "h2:1", "h3:1"]
    for node in [network.start(address, ["balancer:1"]) for address in ("h2:1", "h3:1")]:
        network.wait_until(node.has_joined)
        assert node.count() == 1


@pytest.mark.parametrize("network", range(5), indirect=True)
def test_a_node_does_not_take_its_balancers_address_for_its_own(network):
    """Like pods, these nodes listen on all interfaces, and have to learn their addresses."""
    addresses = network.balancers["balancer:1"] = ["h1:1", "h2:1", "h3:1"]
    nodes = [network.start(address, ["balancer:1"]) for address in addresses]
    network.wait_until(network.is_healthy)
    assert [node.peers.own.address for node in nodes] == addresses


def test_nodes_form_one_cluster_behind_a_round_robin_balancer(network, monkeypatch):
    addresses = ["h1:1", "h2:1", "h3:1", "h4:1"]
    rotations = {source: itertools.cycle(addresses) for source in addresses}

    def round_robin(source, address):
        return next(rotations[source]) if address == "balancer:1" else address

    monkeypatch.setattr(network, "choose_backend", round_robin)
    for address in addresses:
        network.start(address, ["balancer:1"])
    network.wait_until(network.is_healthy)


def test_clusters_merge_once_a_balancer_leads_from_one_to_the_other(network):
    for pair in (["h1:1", "h2:1"], ["h3:1", "h4:1"]):
        network.balancers[f"balancer-{pair[0]}"] = pair
        for address in pair:
            network.start(address, [f"balancer-{pair[0]}"])
    network.run(60)
    network.balancers["balancer-h1:1"] += ["h3:1", "h4:1"]
    network.wait_until(network.is_healthy, timeout_s=15)


# Removing nodes from the member list
#
# A node that is dead or has left stays listed for a week, which these tests shorten to WEEK_S. A
# node that has been away for a long time must not reintroduce such nodes as dead peers.

WEEK_S = 210


@pytest.fixture
def short_week(monkeypatch):
    monkeypatch.setattr("peers.REMOVE_AFTER_S", WEEK_S)


def test_a_dead_peer_is_probed_for_a_week(short_week, network):
    first = network.start("h1:1")
    network.start("h2:1", ["h1:1"])
    network.run(3)
    network.kill("h2:1")
    network.run(WEEK_S - 5)
    network.calls.clear()
    network.run(1)
    assert network.calls == [("h1:1", "h2:1", protocol.HEARTBEAT)]
    network.run(10)
    assert first.peers.members() == []


@pytest.mark.parametrize("stop, warnings", [(Network.kill, 1), (Network.shut_down, 0)])
def test_dropping_a_dead_peer_logs_a_warning(short_week, network, caplog, stop, warnings):
    network.start("h1:1")
    network.start("h2:1", ["h1:1"])
    network.run(3)
    stop(network, "h2:1")
    network.run(WEEK_S + 20)
    dropped = re.findall(r"dropped a peer .* addr=(\S+) .* may undo resets", caplog.text)
    assert dropped == ["h2:1"] * warnings


def test_a_fresh_read_gives_its_advice_on_dead_peers_once(network, trio):
    network.partition(["h1:1"])
    network.run(10)
    reply = trio[0].request("GET /count/a?fresh=true")
    assert reply.problem == "peers-dead"
    assert str(reply.body).count("counter forget") == 1


def test_a_peer_that_died_days_ago_is_forgotten_at_every_node(short_week, network, trio):
    network.kill("h3:1")
    network.run(WEEK_S / 2)
    trio[0].request(f"POST /peers/{trio[2].id}/forget")
    network.wait_until(lambda: nobody_is_dead(network), timeout_s=3)


def test_the_survivors_do_not_keep_a_dead_member_listed_by_gossip(short_week, network):
    """A node that has removed the entry must not get it back from a peer that still lists it."""
    for address in ("h1:1", "h2:1", "h3:1"):
        network.start(address, ["h1:1"])
        network.run(2.5)  # so that they remove it at different moments
    network.kill("h3:1")
    network.run(WEEK_S + 10)
    assert not network.try_wait_until(lambda: not nobody_is_dead(network), timeout_s=10)


@pytest.mark.parametrize("isolated_s", [0, 30])
@pytest.mark.parametrize("stop", [Network.kill, Network.shut_down])
def test_a_node_that_returns_after_weeks_does_not_reintroduce_a_removed_peer(
    short_week, network, disks, trio, stop, isolated_s
):
    """h1's data file still lists h3, which h2 has long since removed."""
    network.shut_down("h1:1")
    file = trio[0].release_file()
    stop(network, "h3:1")
    network.run(2 * WEEK_S)

    network.start("h1:1", file=file)
    network.partition(["h1:1"])
    network.run(isolated_s)
    network.heal()
    assert not network.try_wait_until(trio[1].peers.dead, timeout_s=5)
    assert network.is_healthy()
    assert nobody_is_dead(network)


def test_a_node_that_returns_within_the_week_learns_that_a_peer_has_left(
    short_week, network, disks, trio
):
    network.shut_down("h1:1")
    network.shut_down("h3:1")
    network.run(WEEK_S / 2)
    network.start("h1:1", file=trio[0].release_file())
    network.run(5)
    assert network.is_healthy()
    assert nobody_is_dead(network)


def test_a_node_that_hangs_for_weeks_does_not_reintroduce_a_removed_peer(
    short_week, network, disks, trio
):
    trio[0].paused_until = network.now + 2 * WEEK_S
    network.shut_down("h3:1")
    network.run(2 * WEEK_S)
    assert not network.try_wait_until(trio[1].peers.dead, timeout_s=5)
    assert network.is_healthy()


def test_restarts_do_not_keep_old_members_listed(short_week, network, disks, trio):
    """No single run lasts a week, so the time that a peer has been dead must survive restarts."""
    for node in trio:
        network.kill(node.address)
    file = trio[0].release_file()
    network.run(2 * WEEK_S)
    for _ in range(3):
        node = network.start("h1:1", file=file)
        network.run(0.4 * WEEK_S)
        network.shut_down("h1:1")
        file = node.release_file()
    assert node.peers.dead() == []


# Writes at a new node


@pytest.mark.parametrize("seed", ["hung:1", "down:1", "unresolved:1"])
def test_a_node_whose_seeds_are_down_accepts_increments_within_seconds(network, seed):
    network.start("hung:1").paused_until = NEVER
    network.start("down:1").alive = False
    network.dns["unresolved:1"] = []
    node = network.start("h1:1", [seed])
    assert node.request("POST /increment").status == 200
    assert network.now < HOLD_S + 0.1
    assert node.request("GET /count").body == {"name": "default", "count": 1, "joining": True}


@pytest.mark.parametrize("other_seeds", [[], ["retired:1"]])
def test_a_restarted_node_holds_a_write_until_it_has_an_unused_writer_id(network, other_seeds):
    """If the first write did not wait for a recycled id, each restart would add a writer."""
    seeds = ["h1:1", "h2:1", *other_seeds]
    network.start("h1:1", seeds).request("POST /increment")
    network.start("h2:1", seeds)
    network.wait_until(network.is_healthy, timeout_s=15)
    network.shut_down("h2:1")

    for _ in range(3):
        node = network.start("h2:1", seeds)
        assert node.request("POST /increment").status == 200
        network.shut_down("h2:1")
    assert node.store.usage().writers == 2


@pytest.mark.parametrize("write", ["POST /reset/a", "DELETE /count/a", "POST /increment/a?max=9"])
def test_a_joining_node_rejects_writes_that_depend_on_the_counts(network, write):
    network.start("h1:1").paused_until = NEVER
    assert network.start("h2:1", ["h1:1"]).request(write).problem == "not-ready"


# Restarts, lost links and late messages


def test_a_node_that_takes_over_a_data_file_replaces_its_previous_owner(network, disks, trio):
    """A pod that crashes returns with its volume, but at a new address."""
    network.kill("h3:1")
    network.run(10)
    network.start("h4:1", file=trio[2].release_file())
    network.run(3)
    assert network.is_healthy()
    assert nobody_is_dead(network)


def test_two_quick_restarts_at_new_addresses_leave_no_dead_member(network, disks, trio):
    node = trio[2]
    for address in "h4:1", "h5:1":
        network.kill(node.address)
        node = network.start(address, ["h1:1"], file=node.release_file())
        network.run(3)
    network.run(30)
    assert nobody_is_dead(network)


@pytest.mark.parametrize("stop", [Network.kill, Network.shut_down])
@pytest.mark.parametrize("runs", [1, 5])
def test_restarts_while_alone_leave_no_dead_member(network, disks, trio, monkeypatch, stop, runs):
    """The peers know only h3's first id, so its data file has to keep that id through each run."""
    monkeypatch.setattr("counter.cluster.incarnations.MAX_PREVIOUS_IDS", 2)
    network.partition(["h3:1"])
    network.kill("h3:1")
    node = trio[2]
    for _ in range(runs):
        node = network.start("h3:1", file=node.release_file())
        network.run(3)
        stop(network, "h3:1")
    assert len(node.app.cluster.incarnations.previous_ids_to_save()) <= 2

    network.start("h4:1", file=node.release_file())
    network.run(10)
    assert nobody_is_dead(network)
    assert trio[0].request("GET /count/a?fresh=true").status == 200


def test_a_node_stops_saving_the_ids_that_its_peers_never_knew(network, disks, trio):
    network.partition(["h3:1"])
    network.kill("h3:1")
    unknown = network.start("h3:1", file=trio[2].release_file())
    network.run(3)
    network.kill("h3:1")
    network.heal()
    node = network.start("h3:1", file=unknown.release_file())
    network.run(3)
    assert unknown.id not in node.app.cluster.incarnations.previous_ids_to_save()


def test_a_new_node_gets_its_writer_id_from_a_slow_peer(network, trio):
    """The peer that holds h3's old writer id is not the new node's seed, and responds late."""
    for node in trio:
        node.increment()
    network.shut_down("h3:1")
    network.run(1)

    holder, other = sorted(trio[:2], key=lambda node: -len(node.owned_writer_ids()))
    holder.paused_until = network.now + 0.5
    node = network.start("h3:1", [other.address])
    assert node.request("POST /increment/a").status == 200
    assert node.store.usage().writers == 3


def clone_disk(node):
    """Return a copy of a node's data file with the same inode, like a snapshot of a volume."""
    clone = node.back_up()
    with database.connect(str(clone)) as db:
        meta = verifying.read_meta(db)._replace(inode=str(clone.stat().st_ino))
        database.save(db, meta, Delta({}, [], {}), dropped=[])
    return clone


def test_a_node_on_a_cloned_disk_does_not_replace_the_original(network, disks, trio):
    """A node that loads a data file normally forgets the file's previous owner once that is dead.

    Here that owner, h1, is still running. If it were forgotten during the partition, a fresh read
    would succeed without h1's writes.
    """
    network.run(3)
    network.start("h4:1", ["h2:1"], file=clone_disk(trio[0]))
    network.run(10)

    network.partition(["h1:1"])
    network.run(30)
    assert trio[1].request("GET /count/a?fresh=true").status == 504


def test_a_clone_that_has_met_the_original_does_not_replace_it_after_a_crash(network, disks, trio):
    """The clone saves h1's id as its own while it is alone, and must take that back at once."""
    network.run(3)
    clone = network.start("h4:1", file=clone_disk(trio[0]))
    network.partition(["h4:1"])
    network.run(3)
    network.heal()
    network.cut_links.add(("h4:1", "h1:1"))  # At first, the clone hears of h1 only by gossip.
    network.run(15)
    network.heal()
    network.run(5)

    network.kill("h4:1")
    network.partition(["h1:1"])
    network.start("h4:1", file=clone.release_file())
    network.run(30)
    assert trio[1].request("GET /count/a?fresh=true").status == 504


@pytest.mark.parametrize("network", range(6, 11), indirect=True)
def test_two_new_nodes_become_ready_although_they_are_cut_off_just_after_meeting(network):
    network.start("h2:1").alive = False  # so that connections are refused, and do not hang
    nodes = [network.start("h1:1", ["h2:1"])]
    network.run(0.3)
    nodes.append(network.start("h2:1", ["h1:1"]))
    network.run(0.2)
    network.partition(["h1:1"])
    network.wait_until(lambda: all(node.has_joined() for node in nodes), timeout_s=2)


def test_a_peer_behind_nat_is_not_replaced_by_whoever_has_its_private_address(network):
    """At h2's private address, h1 reaches itself. But h2 is alive, so a fresh read needs it."""
    node = network.start("h1:1", advertise="h1:1")
    hidden = network.start("h2:1", ["h1:1"], advertise="private:1")
    network.balancers["private:1"] = ["h1:1"]
    network.run(5)
    hidden.increment()
    assert node.request("GET /count/a?fresh=true").status == 504


def test_a_sync_with_a_peer_that_was_still_empty_does_not_make_a_node_ready(network):
    first = network.start("h1:1")
    network.run(3)
    first.increment_many({f"counter-{number}": 1 for number in range(200)})
    network.rows_per_s = 40  # so that a download takes five seconds

    # h3 cannot reach h1. It syncs with h2, which is still downloading, and then cannot call h2
    # either.
    network.cut_links |= {("h3:1", "h1:1"), ("h1:1", "h3:1")}
    second, third = network.start("h2:1", ["h1:1"]), network.start("h3:1", ["h2:1"])
    network.run(0.5)
    network.cut_links.add(("h3:1", "h2:1"))

    # h2 gets the counts, so h3 must now wait for another sync with it.
    network.wait_until(second.has_joined, timeout_s=20)
    network.shut_down(first.address)
    network.run(2)
    assert not third.has_joined()


def test_a_new_node_waits_for_the_counts_of_a_peer_that_has_become_unreachable(network, trio):
    trio[2].increment_many({f"counter-{number}": 1 for number in range(500)})
    network.wait_until(network.is_healthy)
    seeds = [node.address for node in trio]

    # h1 and h2 restart empty, and sync with each other while h3 is cut off.
    network.partition(["h3:1"])
    for address in seeds[:2]:
        network.kill(address)
    first, second = [network.start(address, seeds, join_timeout=600) for address in seeds[:2]]
    network.run(0.5)

    # h2 gets the counts from h3, which then leaves. h1 is cut off and stays empty.
    network.partition(["h1:1"])
    network.wait_until(second.has_joined)
    network.shut_down("h3:1")

    # h1 still cannot reach h2, so the counts have to come through a new h3, over a slow link.
    network.rows_per_s = 100
    network.heal()
    network.cut_links |= {("h1:1", "h2:1"), ("h2:1", "h1:1")}
    network.start("h3:1", seeds)
    network.wait_until(first.has_joined, timeout_s=60)
    assert first.count("counter-0") == 1


def test_a_late_heartbeat_from_a_stopped_node_loses_no_writer_id(network, trio):
    """Joining nodes are offered unused writer ids. An id given to a stopped node would be lost."""
    heartbeat = messages.new_heartbeat(trio[2].app.cluster, trio[2].store, "h1:1")
    late = heartbeat._replace(has_joined=False)
    for node in trio:
        node.increment()
    network.shut_down("h3:1")

    for node in trio[:2]:
        node.handle_peer(protocol.HEARTBEAT, late)
    assert sum(len(node.owned_writer_ids()) for node in trio[:2]) == 3


def test_a_node_that_is_accepted_at_last_is_not_ready_before_it_has_the_counts(network):
    """A seed must become a reachable peer before it stops counting as missing.

    Otherwise the thread that decides on readiness could run in between, see no node to wait for,
    and report ready. This test widens that gap to half a second.
    """

    def reject(*_):
        raise PeerRefused("wrong secret")

    seed = network.start("h1:1")
    seed.increment()
    accept = seed.handlers[protocol.HEARTBEAT]
    seed.handlers[protocol.HEARTBEAT] = reject
    node = network.start("h2:1", ["h1:1"])
    network.run(60)

    record_probe = node.peers.record_probe

    def record_probe_slowly(*arguments, **options):
        network.sleep(0.5)
        record_probe(*arguments, **options)

    node.peers.record_probe = record_probe_slowly
    network.cut_links.add(("h1:1", "h2:1"))
    seed.handlers[protocol.HEARTBEAT] = accept
    network.wait_until(node.has_joined, step_s=0.01)
    assert node.count() == 1


def test_a_node_that_starts_before_its_network_corrects_its_address(network, trio, monkeypatch):
    """Until the route to its seed exists, h4 guesses its address from the wrong interface."""
    network.cut_links.add(("h4:1", "h1:1"))
    with monkeypatch.context() as default_route:
        default_route.setattr("counter.process.addresses.local_host_towards", lambda _: "uplink")
        late = network.start("h4:1", ["h1:1"])
        network.run(3)

    network.heal()
    network.wait_until(network.is_healthy, timeout_s=30)
    network.run(3)
    assert late.peers.own.address == "h4:1"
    assert trio[0].request("GET /count?fresh=true").body["nodes"] == 4


def test_a_pod_stays_unready_while_a_stale_dns_cache_lists_only_replaced_pods(network, trio):
    """The join timeout in the Kubernetes manifest must outlast a minute of stale DNS responses."""
    manifest = (PROGRAM.parent / "deploy/kubernetes/base/nodes.yaml").read_text()
    join_timeout = int(re.search(r'JOIN_TIMEOUT, value: "(\d+)"', manifest)[1])
    trio[0].increment(amount=7)
    network.dns["pods:1"] = ["replaced:1"]
    pod = network.start("h4:1", ["pods:1"], join_timeout=join_timeout)
    network.run(65)
    assert not pod.has_joined()

    network.dns["pods:1"] = ["h1:1", "h4:1"]
    network.wait_until(pod.has_joined)
    assert pod.count() == 7
