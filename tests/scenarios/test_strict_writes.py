"""Scenarios in which a limit on strict writes must hold through restarts, crashes and partitions.

A node applies a write with ?strict=true only while it is the *holder* of the cluster's one mutex
token. If the token is lost, a node *claims* a new one, for which it must first sync with every
peer. See counter/cluster/mutex.py.

The tests sell seats, and sales.py explains the statuses. make_holder() sells the first seat, so
after it a limit of 2 leaves exactly one more.
"""

import re

import pytest

from counter.cluster import messages
from counter.cluster.protocol import HEARTBEAT, SYNC, MutexToken
from tests.scenarios.broken_syncs import both_ways, intercept_syncs
from tests.scenarios.sales import ADDRESSES, UNTIL_DEAD_S, sell, start_cluster
from tests.simulation.network import NEVER
from tests.simulation.scheduler import Process

WAITING_FOR_H1 = (
    "has stopped strict writes, which wait for h1:1;"
    " make those nodes reachable, or run `counter forget` for any that are gone for good"
)
several_seeds = pytest.mark.parametrize("network", range(3), indirect=True)


def forget(network, dead, *, at):
    """Wait until the node `dead` has been declared dead, and have the node `at` forget it."""
    network.run(UNTIL_DEAD_S)
    assert at.request(f"POST /peers/{dead.id}/forget").status == 200
    network.run(2)


def start_callers(network, number, pause_s):
    """Start callers that keep ordering at random nodes. Return a list that gets their responses."""
    replies = []

    def call():
        while True:
            network.sleep(network.rng.uniform(0, 2 * pause_s))
            node = network.rng.choice(network.alive())
            replies.append(node.handle("POST /increment/a?strict=true"))

    for _ in range(number):
        network.spawn(Process(), call)
    return replies


def assert_serialized(replies):
    """Assert that over 20 writes succeeded, and that no two of them returned the same count."""
    counts = [reply.body["count"] for reply in replies if reply.status in (200, 202)]
    assert len(set(counts)) == len(counts) > 20


def make_holder(node):
    """Sell one seat at a node, so that it holds the token and every peer knows that."""
    assert sell(node).status == 200
    node.network.run(1)
    return node


# A healthy cluster


def test_callers_at_different_nodes_get_exactly_the_limit(trio):
    assert [sell(node, seats=4).status for node in trio * 2] == [200, 200, 200, 200, 409, 409]


def test_an_idle_holder_hands_over_the_token_at_once(network, trio, monkeypatch):
    monkeypatch.setattr("counter.cluster.mutex.MAX_HANDOVER_DELAY_S", 3.0)
    make_holder(trio[0])
    assert sell(trio[1], timeout_s=1).status == 200


def test_a_retry_at_another_node_is_replayed_although_the_limit_is_reached(trio):
    replies = [sell(node, seats=1, key="order-1") for node in trio]
    assert [(reply.status, reply.body["count"]) for reply in replies] == [(200, 1)] * 3


@several_seeds
@pytest.mark.parametrize("size", [3, 12])
def test_no_caller_starves_when_all_nodes_want_the_token_at_once(network, size):
    start_cluster(network, size)
    replies = start_callers(network, 24, pause_s=0.01)
    network.run(6)
    assert {reply.status for reply in replies} == {200}
    assert_serialized(replies)


@several_seeds
def test_lost_and_repeated_messages_do_no_harm(network, trio):
    network.loss = 0.02
    network.duplication = 0.5
    replies = start_callers(network, 6, pause_s=0.05)
    network.run(60)
    assert_serialized(replies)


def test_a_node_does_not_take_the_token_before_it_has_the_earlier_writes(network, trio):
    """If h2 took the token from a heartbeat, it would miss the last sale and sell a third seat."""
    holder = make_holder(trio[0])

    # The holder sells the last seat while its syncs fail, so no other node has that sale.
    failing = intercept_syncs(trio)
    failing |= both_ways(holder, trio[1]) | both_ways(holder, trio[2])
    assert sell(holder, seats=2, timeout_s=0.1).status == 202

    holder.app.cluster.mutex.hand_over(trio[1].id)  # Only heartbeats can bring this news.
    assert sell(trio[1], seats=2, timeout_s=9).status == 504

    failing.clear()
    assert sell(trio[1], seats=2, timeout_s=9).status == 409


def test_a_cluster_without_strict_writes_never_claims_a_token(network, trio):
    trio[0].request("POST /increment/a?max=5&acks=2")
    network.run(10)
    assert {node.app.cluster.mutex.token for node in trio} == {MutexToken()}


# The second copy


def test_a_confirmed_write_survives_the_crash_of_its_node(network, trio):
    """The holder restarts empty, so only its peers can know that all three seats are sold."""
    holder = make_holder(trio[0])
    network.partition([holder.address])
    assert sell(holder, seats=2).status == 202
    network.heal()
    network.wait_until(network.is_healthy)
    assert sell(holder, seats=3).status == 200

    network.kill(holder.address)
    network.wait_until(network.start(holder.address, ADDRESSES).has_joined)
    assert sell(trio[1], seats=3).status == 409


def test_the_timeout_covers_both_getting_the_token_and_the_second_copy(network):
    first, second = start_cluster(network, 2)
    assert sell(first).status == 200
    network.delay_s = 0.6  # A round trip takes at least 0.6 seconds, and this write needs two.
    began_at = network.now
    assert sell(second, timeout_s=1.5).status == 202
    assert network.now - began_at == pytest.approx(1.5, abs=0.01)


# An unreachable holder


def test_a_silent_holder_keeps_the_token(network, trio):
    """The other nodes cannot tell a hang from a partition, in which the holder might be selling."""
    holder = make_holder(trio[0])
    holder.paused_until = network.now + 600

    # The holder is not yet known to be dead, so a write waits for it until its timeout.
    late = sell(trio[1], timeout_s=1)
    assert (late.status, late.problem) == (504, "peers-late")
    assert "h1:1" in late.body["detail"]

    # Once the holder is dead, a write fails at once, and the error says what to do.
    network.run(500)
    began_at = network.now
    dead = sell(trio[1])
    assert (dead.status, dead.problem) == (504, "peers-dead")
    assert "run `counter forget h1:1`" in dead.body["detail"]
    assert network.now - began_at < 0.01

    # The holder resumes. Neither of the failed writes has counted.
    network.run(110)
    assert sell(trio[1]).body["count"] == 2


def test_a_write_whose_timeout_has_passed_during_a_hang_does_not_count(network, trio):
    """By then, the caller may have retried at another node and been told that nothing was sold."""
    holder, waiting = make_holder(trio[0]), trio[1]

    def hang_just_as_the_token_arrives():
        waiting.app.cluster.progress.wait_until(lambda: waiting.app.cluster.mutex.is_held, NEVER)
        waiting.paused_until = network.now + 2

    network.spawn(waiting, hang_just_as_the_token_arrives)
    network.run(0.001)
    assert sell(waiting, timeout_s=1).status == 504
    assert waiting.count() == holder.count() == 1


def test_plain_writes_go_on_while_strict_writes_wait(network, trio):
    holder = make_holder(trio[0])
    holder.paused_until = NEVER
    start_callers(network, 20, pause_s=0.01)
    network.run(1)
    assert trio[1].request("POST /increment/b?max=1&acks=2&timeout=0.5").status == 200


def test_forgetting_the_holder_restores_strict_writes(network, trio):
    holder = make_holder(trio[0])
    network.kill(holder.address)
    forget(network, holder, at=trio[1])
    assert [sell(node, seats=2).status for node in trio[1:]] == [200, 409]


def test_a_holder_that_was_forgotten_during_a_hang_sells_nothing_more(network, trio):
    """The holder wakes up with its old token, but h2 has replaced it and sold the last seat."""
    holder = make_holder(trio[0])
    holder.paused_until = network.now + 60
    forget(network, holder, at=trio[1])
    assert sell(trio[1], seats=2).status == 200
    assert sell(holder, seats=2).status in (409, 504)  # This waits for the end of the hang.
    network.wait_until(network.is_healthy)
    assert holder.count() == 2


def test_a_holder_that_is_cut_off_from_all_others_stops_selling(network, trio):
    """It cannot know whether the others have forgotten it and claimed a new token."""
    holder = make_holder(trio[0])
    network.partition([holder.address])
    forget(network, holder, at=trio[1])
    assert sell(trio[1], seats=2).status == 200
    assert sell(holder, seats=2).problem == "peers-dead"

    network.heal()
    assert sell(holder, seats=2).status in (409, 504)
    network.wait_until(network.is_healthy)
    assert holder.count() == 2


def test_a_holder_that_restarts_brings_back_what_only_its_file_has(network, disks, trio):
    """The crash loses the token. h2's claim must fetch the last sale from the new process."""
    holder = make_holder(trio[0])
    network.partition([holder.address])
    assert sell(holder, seats=2).status == 202

    network.kill(holder.address)
    network.heal()
    network.start(holder.address, ADDRESSES, holder.release_file())
    network.wait_until(lambda: trio[1].peers.has_left(holder.id), step_s=0.001)
    assert sell(trio[1], seats=2).status == 409


# Other unreachable nodes


@pytest.mark.parametrize("is_frozen", [False, True])
def test_the_loss_of_a_former_holder_stops_nothing(network, trio, is_frozen):
    holder = make_holder(trio[0])
    assert sell(trio[1]).status == 200
    holder.alive = is_frozen  # Otherwise it has crashed.
    holder.paused_until = NEVER
    assert [sell(node).status for node in (trio[2], trio[1])] == [200, 200]
    network.run(UNTIL_DEAD_S)
    assert [sell(node).status for node in (trio[2], trio[1])] == [200, 200]


def test_a_holder_whose_only_peer_is_dead_counts_but_cannot_confirm(network):
    first, second = start_cluster(network, 2)
    assert sell(first).status == 200
    network.kill(second.address)
    network.run(UNTIL_DEAD_S)
    assert sell(first).status == 202


# Restarts


@several_seeds
def test_a_rolling_restart_needs_no_operator(network, trio):
    replies = start_callers(network, 6, pause_s=0.02)
    for address in ADDRESSES * 2:
        network.run(0.5)
        network.shut_down(address)
        network.wait_until(network.start(address, ADDRESSES).has_joined)
    assert {reply.status for reply in replies} <= {200, 503}
    assert_serialized(replies)


def test_a_holder_that_stops_passes_the_token_on_although_another_node_is_dead(network):
    first, second, third, fourth = start_cluster(network, 4)
    assert sell(first).status == 200
    network.kill(second.address)
    network.run(UNTIL_DEAD_S)
    network.shut_down(first.address)
    assert [sell(node, seats=2).status for node in (third, fourth)] == [200, 409]


def test_a_stopping_node_sends_its_waiting_callers_elsewhere(network, trio):
    holder = make_holder(trio[0])
    holder.paused_until = NEVER
    network.spawn(Process(), trio[1].stop, delay_s=1)
    assert sell(trio[1]).problem == "stopping"


# Claiming a new token


def test_neither_side_of_a_partition_can_claim_the_first_token(network, trio):
    network.partition(["h1:1"])
    assert [sell(node).status for node in trio] == [504, 504, 504]
    assert "strict writes need h1:1" in sell(trio[1]).body["detail"]
    network.heal()
    network.run(UNTIL_DEAD_S)
    assert [sell(node, seats=1).status for node in trio] == [200, 409, 409]


@several_seeds
@pytest.mark.parametrize("delay_s", [0.45, 0.6])
def test_a_claim_finishes_although_some_heartbeat_is_always_under_way(network, delay_s):
    """On these slow links, a round trip can take longer than the interval between heartbeats."""
    network.delay_s = delay_s
    node, *_ = start_cluster(network, 3, timeout_s=60)
    assert sell(node, timeout_s=20).status == 200


def crash_after_a_sale_that_one_peer_has(network):
    """Sell both seats, and crash the holder when only one peer has the second sale.

    Return that peer, two nodes that cannot sync with it, and the set of failing syncs.
    """
    holder, with_copy, claimant, other = nodes = start_cluster(network, 4)
    make_holder(holder)
    failing = intercept_syncs(nodes)
    for node in holder, with_copy:
        failing |= both_ways(node, claimant) | both_ways(node, other)

    assert sell(holder, seats=2).status == 200
    network.kill(holder.address)
    forget(network, holder, at=claimant)
    return with_copy, claimant, other, failing


def test_a_claim_waits_for_the_writes_of_every_peer(network):
    _, claimant, _, failing = crash_after_a_sale_that_one_peer_has(network)
    assert sell(claimant, seats=2, timeout_s=20).status == 504
    failing.clear()
    assert sell(claimant, seats=2, timeout_s=20).status == 409


def test_a_claim_does_not_miss_a_sale_that_a_leaving_peer_hands_to_another(network):
    """The peer that stays has already responded to the claim by the time it receives the sale."""
    leaving, claimant, staying, failing = crash_after_a_sale_that_one_peer_has(network)

    def leave():
        """Give the sale to a node that has already responded to the claim, and leave."""
        failing.difference_update(both_ways(leaving, staying))
        failing.update(both_ways(claimant, staying))
        leaving.app.replicator.sync(staying.id)
        leaving.peers.renew_entry(has_left=True)
        leaving.app.gossip.send_heartbeats(leaving.peers.reachable())

    network.spawn(leaving, leave, delay_s=1)
    assert sell(claimant, seats=2).status == 504


def test_a_node_that_has_not_found_its_seed_claims_no_token(network):
    """The rest of the cluster may be behind that seed, and already have a token."""
    node = network.start("h2:1", seeds=["h1:1"])
    network.wait_until(node.has_joined, timeout_s=60)
    reply = sell(node)
    assert reply.status == 504
    assert "h1:1" in reply.body["detail"] and "--peers" in reply.body["detail"]
    assert node.count() == 0


def test_a_node_that_restarts_without_peers_waits_even_for_seeds_that_had_left(
    network, disks, trio
):
    """The seeds may have restarted too, and be selling seats on the other side of a partition."""
    trio[0].increment("other")
    for address in reversed(ADDRESSES):
        network.shut_down(address)
    node = network.start("h1:1", ADDRESSES, trio[0].release_file())
    network.wait_until(node.has_joined, timeout_s=60)
    assert sell(node).status == 504


def test_nodes_whose_files_have_moved_wait_for_a_late_seed(network, disks, trio):
    """A node that starts from a copied file has no member list, so only --peers tells it of h1."""
    last, *others = trio
    last.increment("other")

    # h1 stops last, so only its file has the sale of the only seat.
    for node in others:
        network.shut_down(node.address)
    assert sell(last, seats=1).status == 200
    network.shut_down(last.address)

    moved = [network.start(node.address, ADDRESSES, node.copy_file()) for node in others]
    network.wait_until(lambda: all(node.has_joined() for node in moved), timeout_s=60)
    response = sell(moved[0], seats=1)
    assert response.status == 504
    assert response.body["detail"] == (
        "strict writes need h1:1, which is unreachable;"
        " wait for the seed to start, or correct --peers"
    )

    network.wait_until(network.start(last.address, ADDRESSES, last.copy_file()).has_joined)
    assert sell(moved[0], seats=1).status == 409


def test_a_seed_that_has_left_does_not_delay_the_first_claim(network, trio):
    network.shut_down("h3:1")
    network.shut_down("h2:1")
    node = network.start("h2:1", ADDRESSES)
    network.wait_until(network.is_healthy)
    assert sell(node).status == 200


def test_a_node_that_began_empty_does_not_wait_for_a_seed_that_has_left(network, trio):
    network.shut_down("h1:1")
    network.cut_links |= both_ways("h4:1", "h2:1")
    node = network.start("h4:1", ["h1:1", "h2:1"])
    network.wait_until(node.has_joined, timeout_s=60)
    network.heal()
    network.wait_until(network.is_healthy)
    assert sell(node).status == 200
    assert node.request("GET /count/a?fresh=true").status == 200


def test_a_claim_does_not_overlook_a_holder_that_has_only_just_joined(network, trio):
    """h3 learns that h4 holds the token before it has seen h4 in any member list.

    To h3, the token looks lost. But its claim must ask for the peers' member lists, find h4 there,
    and wait for it.
    """
    holder = make_holder(trio[0])
    unaware = trio[2]
    network.cut_links |= both_ways("h4:1", unaware.address)
    unaware.app.gossip.merge = lambda members: []

    # h3 ignores all member lists for now, and cannot reach h4, which joins and takes the token.
    newcomer = network.start("h4:1", [holder.address])
    network.wait_until(newcomer.has_joined)
    assert sell(newcomer).status == 200
    network.wait_until(lambda: unaware.app.cluster.mutex.token.holder == newcomer.id)

    del unaware.app.gossip.merge
    assert sell(unaware).status == 504


def test_a_delayed_handover_does_not_outrank_a_later_claim(network, trio):
    """The holder names h2 and crashes. That news arrives only after h3 has claimed a new token."""
    holder = make_holder(trio[0])
    holder.app.cluster.mutex.hand_over(trio[1].id)
    delayed = messages.new_sync(holder.app.cluster, holder.store, trio[1].peers.own, since={})

    network.kill(holder.address)
    network.wait_until(network.start(holder.address, ADDRESSES).has_joined)
    network.run(2)
    assert sell(trio[2], seats=2).status == 200

    trio[1].app.cluster.mutex.observe(delayed, trio[1].store.vector())
    assert not trio[1].app.cluster.mutex.is_held
    assert trio[2].app.cluster.mutex.is_held


# What `counter status` shows


def list_strict_problems(node):
    return [each for each in node.request("GET /peers").body["problems"] if "strict" in each]


def test_a_dead_holder_is_reported_until_it_is_forgotten(network, trio):
    holder = make_holder(trio[0])
    network.kill(holder.address)
    network.run(UNTIL_DEAD_S)
    assert list_strict_problems(trio[1]) == [WAITING_FOR_H1]
    forget(network, holder, at=trio[1])
    assert list_strict_problems(trio[1]) == []


def test_a_dead_node_that_strict_writes_do_not_need_is_not_blamed(network, trio):
    make_holder(trio[0])
    network.kill("h3:1")
    network.run(UNTIL_DEAD_S)
    assert list_strict_problems(trio[0]) == list_strict_problems(trio[1]) == []


def test_a_missing_seed_is_blamed_only_once_strict_writes_are_used(network):
    node = network.start("h2:1", seeds=["h1:1"])
    network.wait_until(node.has_joined, timeout_s=60)
    assert list_strict_problems(node) == []
    sell(node)
    assert list_strict_problems(node) == [WAITING_FOR_H1]


# Bad messages


@pytest.mark.parametrize("path", [HEARTBEAT, SYNC])
@pytest.mark.parametrize("epoch, handovers", [(2**62 - 1, 0), (1, 2**62 - 1)])
def test_an_absurd_token_is_refused(network, trio, caplog, path, epoch, handovers):
    """Nodes continue from the highest epoch and handover count, so this would use up the range."""
    holder = make_holder(trio[0])
    message = messages.new_pull(trio[1].app.cluster, trio[1].store, trio[1].peers.get(holder.id))
    absurd = message._replace(mutex_token=MutexToken(epoch, handovers, trio[1].id))
    network.spawn(holder, lambda: holder.handle_peer(path, absurd))
    network.run(1)
    assert re.search("refused an absurd mutex token.* addr=h2:1", caplog.text)
    assert holder.app.cluster.mutex.is_held
