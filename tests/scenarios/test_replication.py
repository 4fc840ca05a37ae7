"""Scenarios for replicating writes, filling a new node, and handing over the counts at shutdown.

Three promises recur. A new node reports ready (has_joined) only once it has the cluster's counts,
or has waited --join-timeout for a node that does not respond. A write with ?acks=N gets a 200 if N
nodes confirm it in time, and a 202 otherwise. And a stopping node first *drains*: it waits for its
peers to confirm its counts, and logs a warning if they do not.

Time is virtual, so durations are exact. network.start() takes a node's address and then its seeds.
Setting `paused_until` makes a node hang, and a low `rows_per_s` makes a transfer last long enough
for something to go wrong in the middle. See conftest.py for the fixtures.
"""

import itertools
from dataclasses import replace
from functools import partial

import pytest

import counter_server
from counter.cluster import messages, protocol
from tests.helpers import send
from tests.scenarios.broken_syncs import fail_syncs
from tests.simulation.network import NEVER, WAIT_TIMEOUT_S, simulated_network
from tests.simulation.schedule import TOPOLOGIES

UNCONFIRMED = "stopping before the peers have confirmed"


def fill(node, size):
    """Increment the counters c0, c1, ... in one batch of `size` names."""
    node.increment_many({f"c{number}": 1 for number in range(size)})


def count_counters(node):
    return node.store.usage().counters


def increment_with_acks(node, acks):
    """Return how many nodes have acknowledged an increment that waits for `acks` of them."""
    return node.request(f"POST /increment/a?acks={acks}").body["acks"]


@pytest.fixture
def slow_link(network):
    network.rows_per_s = 500


def run_through_a_partition(seed):
    """Count on both sides of a partition while messages get lost, and return every call made."""
    with simulated_network(seed) as network:
        nodes = [network.start(f"h{number}:1", ["h0:1"]) for number in range(6)]
        network.wait_until(network.is_healthy)
        network.loss = 0.2
        network.partition(["h0:1", "h1:1"])
        for _ in range(20):
            network.rng.choice(nodes).increment()
            network.run(1)
        assert len(nodes[0].peers.dead()) >= 4
        network.loss = 0
        network.heal()
        network.wait_until(network.is_healthy, timeout_s=15)
        assert [node.count() for node in nodes] == [20] * 6
        return network.calls


@pytest.mark.parametrize("seed", range(2))
def test_a_partition_heals_and_the_same_random_seed_repeats_every_call(seed):
    assert run_through_a_partition(seed) == run_through_a_partition(seed)


def test_a_hung_peer_does_not_delay_pushes_to_the_others(network, trio):
    trio[2].paused_until = NEVER
    for expected in range(1, 50):
        trio[0].increment()
        network.run(0.2)
        assert trio[1].count() == expected


@pytest.mark.parametrize("hung", [1, 2])
def test_a_hung_peer_does_not_hold_up_acks_that_another_can_give(network, trio, hung):
    trio[hung].paused_until = NEVER
    started_at = network.now
    for _ in range(5):
        assert increment_with_acks(trio[0], 2) == 2
    assert network.now - started_at < 1


def test_a_peer_acknowledges_increments_that_it_got_from_a_third_node(network, trio):
    """h4 joins after the write. A retry waits for acks of that same write, and must count h4's."""
    trio[0].request("POST /increment", key="order-1")
    network.run(3)
    network.start("h4:1", ["h2:1"])
    network.run(3)
    assert trio[0].request("POST /increment?acks=4", key="order-1").body["acks"] == 4


def test_one_way_connectivity_is_enough_for_transfers_and_acks(network, slow_link):
    """h2 advertises an unreachable address, so only h2 can begin a sync between the two."""
    seed = network.start("h1:1")
    network.wait_until(seed.has_joined)
    hidden = network.start("h2:1", ["h1:1"], advertise="nowhere:1")
    fill(seed, 100)
    fill(hidden, 100)
    network.wait_until(network.counts_agree, timeout_s=5)
    assert increment_with_acks(seed, 2) == 2
    seed.increment()
    network.shut_down("h1:1")
    assert hidden.count() == 2


def test_replication_and_joining_keep_up_with_continuous_batches(network, trio, slow_link):
    for step in range(200):
        if step == 50:
            newcomer = network.start("h4:1", ["h2:1"])
        fill(trio[0], 100)
        network.run(0.02)
    assert newcomer.has_joined()
    assert all(node.count("c0") > 120 for node in network.alive())


def test_a_transfer_that_makes_progress_outlasts_the_join_timeout(network, slow_link):
    network.rows_per_s = 30
    fill(network.start("h1:1"), 500)
    newcomer = network.start("h2:1", ["h1:1"])
    elapsed_s = network.wait_until(newcomer.has_joined, timeout_s=99)
    assert elapsed_s > newcomer.config.join_timeout
    assert network.counts_agree()


def test_a_node_that_is_still_downloading_rejects_writes(network, slow_link):
    """It may be about to inherit a writer id. Generating one would add needless subtotals."""
    fill(network.start("h1:1"), 5000)
    newcomer = network.start("h2:1", ["h1:1"])
    network.run(3)
    assert newcomer.request("POST /increment").status == 503


def test_a_transfer_starts_again_after_the_link_breaks(network, slow_link):
    fill(network.start("h1:1"), 2000)
    newcomer = network.start("h2:1", ["h1:1"])
    network.run(3)
    network.partition(["h1:1"])
    network.run(3)
    assert count_counters(newcomer) == 0
    network.heal()
    wait_until_joined(network, [newcomer], counters=2000)


def test_a_new_node_downloads_the_counts_only_once(network, trio, slow_link):
    fill(trio[0], 1000)
    network.run(20)
    network.rows_sent = 0
    network.start("h4:1", ["h1:1"])
    network.run(20)
    assert network.is_healthy()
    assert network.rows_sent == 1000


def test_a_new_node_turns_to_another_peer_after_one_failure(network, trio):
    """Retrying the same peer with backoff would take longer than the two seconds allowed here."""
    trio[0].increment()
    network.run(1)
    fail_syncs(trio[0])
    newcomer = network.start("h4:1", ["h1:1"])
    wait_until_joined(network, [newcomer], counters=1, timeout_s=2)


def test_a_new_node_is_not_ready_while_its_only_source_fails(network):
    source = network.start("h1:1")
    source.request("POST /increment")
    newcomer = network.start("h2:1", ["h1:1"])
    handle_sync = source.handlers[protocol.SYNC]
    fail_syncs(source)
    fail_syncs(newcomer)
    network.run(3 * network.config.join_timeout)
    assert newcomer.request("GET /readyz").problem == "not-ready"
    source.handlers[protocol.SYNC] = handle_sync
    wait_until_joined(network, [newcomer], counters=1, timeout_s=2)


def test_a_peer_that_hangs_during_a_download_is_replaced_by_another(network, trio, slow_link):
    fill(trio[0], 1000)
    network.run(9)
    newcomer = network.start("h4:1", ["h1:1"])
    network.run(0.5)
    trio[0].paused_until = NEVER
    wait_until_joined(network, [newcomer], counters=1000, timeout_s=15)


def test_two_nodes_stay_in_sync_while_the_other_eight_hang(network):
    nodes = [network.start(f"h{number}:1", ["h0:1"]) for number in range(10)]
    network.wait_until(network.is_healthy)
    for node in nodes[2:]:
        node.paused_until = NEVER
    for expected in range(1, 60):
        nodes[expected % 2].increment()
        network.run(0.5)
        assert [node.count() for node in nodes[:2]] == [expected] * 2


def start_eight_nodes(network, topology, default_seeds=()):
    """Start eight nodes at once. A node without seeds in the topology uses `default_seeds`."""
    nodes = []
    for index in range(8):
        seeds = [f"h{other}:1" for other in TOPOLOGIES[topology](index, 8, network.rng)]
        nodes.append(network.start(f"h{index}:1", seeds or default_seeds))
    return nodes


def wait_until_joined(network, nodes, counters, timeout_s=99):
    """Wait for nodes to join, checking that none is ever ready without all the counters."""

    def have_joined():
        ready = [node for node in nodes if node.has_joined()]
        assert [node.address for node in ready if count_counters(node) != counters] == []
        return ready == nodes

    network.wait_until(have_joined, timeout_s, step_s=0.01)


@pytest.mark.parametrize("topology", ["chain", "star", "tree"])
def test_joining_through_a_joining_node_waits_for_counts(network, slow_link, topology):
    network.rows_per_s = 50  # the transfer then outlasts the join timeout
    source = network.start("source:1")
    fill(source, 600)
    nodes = start_eight_nodes(network, topology, default_seeds=["source:1"])
    wait_until_joined(network, nodes, count_counters(source))


def test_nodes_keep_joining_while_the_only_node_with_counts_hangs(network, slow_link):
    network.config = replace(network.config, join_timeout=60)
    source = network.start("h1:1")
    fill(source, 1000)
    nodes = [network.start("h2:1", ["h1:1"]), network.start("h3:1", ["h2:1"])]
    network.run(1)
    source.paused_until = network.now + 20
    wait_until_joined(network, nodes, count_counters(source))


def test_a_node_that_reaches_only_its_seed_catches_up_after_it(network, slow_link):
    network.rows_per_s = 40
    network.cut_links |= {("h1:1", "h3:1"), ("h3:1", "h1:1")}
    source = network.start("h1:1")
    fill(source, 250)  # one transfer fits in the join timeout, but two in a row do not
    nodes = [network.start("h2:1", ["h1:1"]), network.start("h3:1", ["h2:1"])]
    wait_until_joined(network, nodes, count_counters(source))


@pytest.mark.parametrize("fanout", [1, 3])
@pytest.mark.parametrize("topology", ["ring", "mesh"])
def test_nodes_that_seed_each_other_do_not_deadlock(network, topology, fanout):
    network.config = replace(network.config, fanout=fanout)
    nodes = start_eight_nodes(network, topology)
    for node in nodes:
        node.increment(node.id)
    wait_until_joined(network, nodes, counters=8, timeout_s=network.config.join_timeout - 1)


def test_a_node_joins_without_waiting_for_a_heartbeat_once_its_seed_finds_its_own_seed(network):
    """Regular heartbeats are a minute apart here, so h1 has to announce the news at once."""
    network.config = replace(network.config, heartbeat_interval=60, peer_timeout=600)
    network.dns["late:1"] = []
    network.start("h1:1", ["late:1"])
    node = network.start("h2:1", ["h1:1"])
    network.run(0.9)
    assert not node.has_joined()
    network.dns["late:1"] = ["h2:1"]
    network.wait_until(node.has_joined, timeout_s=WAIT_TIMEOUT_S)


def test_a_restarted_first_node_is_not_ready_while_it_catches_up(network, slow_link):
    fill(network.start("h1:1"), 500)
    network.start("h2:1", ["h1:1"])
    network.run(5)
    network.shut_down("h1:1")
    restarted = network.start("h1:1")
    wait_until_joined(network, [restarted], counters=500)


def test_a_first_node_whose_source_crashes_waits_and_then_warns(network, slow_link, caplog):
    network.start("h1:1")
    fill(network.start("h2:1", ["h1:1"]), 1000)
    network.wait_until(network.is_healthy)
    network.shut_down("h1:1")
    restarted = network.start("h1:1")
    network.wait_until(restarted.peers.active)
    network.run(0.5)
    network.kill("h2:1")
    network.wait_until(restarted.has_joined, timeout_s=30)
    assert "continuing without a peer: addr=h2:1" in caplog.text


def test_a_node_can_catch_up_from_one_that_is_stopping(network):
    stopping = network.start("h1:1", ["gone:1"])
    stopping.increment()
    network.wait_until(stopping.has_joined, timeout_s=20)
    stopping.stop()
    successor = network.start("h2:1", ["h1:1"])
    network.wait_until(successor.has_joined, timeout_s=3)
    assert successor.count() == 1


# Shutdown, acks, and races with nodes that come and go


def test_graceful_restarts_reuse_writer_ids(network, trio):
    """Thirty restarts would leave thirty writer ids if each new process generated its own."""
    for old in 10 * trio:
        network.nodes[old.address].increment()
        assert network.shut_down(old.address) < 1
        network.start(old.address, old.config.peers)
        network.wait_until(network.is_healthy, timeout_s=3)
    assert network.alive()[0].count() == 30
    assert network.alive()[0].store.usage().writers <= 6


@pytest.mark.parametrize("order", list(itertools.permutations(["h1:1", "h2:1", "h3:1"])))
def test_a_rolling_restart_of_a_chain_keeps_the_counts(network, order):
    seeds = {"h1:1": [], "h2:1": ["h1:1"], "h3:1": ["h2:1"]}
    for address in seeds:
        network.start(address, seeds[address]).increment()
    network.run(3)
    for address in order:
        network.shut_down(address)
        node = network.start(address, seeds[address])
        network.wait_until(node.has_joined, timeout_s=20)
    network.run(3)
    assert [node.count() for node in network.alive()] == [3, 3, 3]


def test_a_stopping_node_looks_for_a_seed_that_has_only_just_started(network):
    network.config = replace(network.config, drain_timeout=0.3)
    network.start("h1:1").alive = False
    network.start("h2:1", ["h1:1"]).increment()
    network.run(1.1)
    seed = network.start("h1:1")
    network.shut_down("h2:1")
    assert seed.count() == 1


@pytest.mark.parametrize("outage_s, is_lost", [(2, False), (99, True)])
def test_a_stopping_node_waits_for_dead_peers(network, trio, caplog, outage_s, is_lost):
    """The dead peers are only partitioned away, and may come back within --drain-timeout."""
    trio[0].increment()
    network.run(1)
    network.partition(["h1:1"])
    network.run(20)

    fill(trio[0], 7)
    network.spawn(trio[1], network.heal, outage_s)
    assert network.shut_down("h1:1") < network.config.drain_timeout + 0.1
    assert (UNCONFIRMED in caplog.text) == is_lost
    assert max(peer.count("c6") for peer in trio[1:]) == (0 if is_lost else 1)


@pytest.mark.parametrize("failure", ["crash", "hang"])
def test_a_stopping_node_warns_if_only_failed_peers_have_its_increments(
    network, trio, caplog, failure
):
    """The peers confirmed the writes before they failed, so those confirmations prove nothing."""
    stopping, *peers = trio
    fill(stopping, 7)
    network.run(1)
    for peer in peers:
        if failure == "crash":
            network.kill(peer.address)
        else:
            peer.paused_until = NEVER
    network.shut_down(stopping.address)
    assert UNCONFIRMED in caplog.text


def test_a_fresh_read_includes_a_peer_that_leaves_in_the_middle_of_it(network, trio):
    """The reader cannot reach h3, whose increment can only arrive through h2 as h3 drains."""
    reader, _, leaving = trio
    network.cut_links |= {("h1:1", "h3:1"), ("h3:1", "h1:1")}
    leaving.paused_until = network.now + 0.2
    leaving.increment()
    leaving.stop()
    assert reader.request("GET /count/a?fresh=true").body["count"] == 1


def test_a_crashed_peer_and_its_successor_count_as_one_ack(network):
    node = network.start("h1:1")
    network.start("h2:1", ["h1:1"])
    network.wait_until(network.is_healthy)
    assert node.request("POST /increment?acks=2", key="order-1").body["acks"] == 2
    network.kill("h2:1")
    network.start("h2:1", ["h1:1"])
    assert node.request("POST /increment?acks=3", key="order-1").body["acks"] == 2


def test_a_fresh_read_does_not_miss_a_write_that_a_leaving_peer_hands_to_another(network, trio):
    """The write moves from a peer that has not responded yet to a peer that already has."""
    reader, leaver, _ = trio
    network.partition(["h2:1"])
    leaver.increment()
    replies = []
    network.spawn(reader, lambda: replies.append(reader.handle("GET /count/a?fresh=true")))
    network.run(0.2)  # The reader has synced with h3, and is waiting for h2.

    # h2 can now reach h3, hands over its write, and leaves.
    network.cut_links = {("h1:1", "h2:1"), ("h2:1", "h1:1")}
    network.rows_per_s = 1
    leaver.stop()
    network.wait_until(lambda: replies)
    assert replies[0].status == 504 or replies[0].body["count"] == 1


def test_a_fresh_read_starts_over_if_a_peer_leaves_before_it_has_responded(network, trio):
    """Only the peer that stays gets the write, and it has already responded to the read by then."""
    reader, leaving, staying = trio
    network.partition(["h2:1"])
    leaving.increment()

    def hand_over_and_leave():
        """The reader is also cut off from the peer that stays, so it cannot get the write."""
        network.cut_links |= {("h1:1", "h3:1"), ("h3:1", "h1:1")}
        send(leaving.store, staying.store)
        reader.app.gossip.merge([leaving.peers.renew_entry(has_left=True)])

    network.spawn(leaving, hand_over_and_leave, delay_s=1)
    assert reader.request("GET /count/a?fresh=true").status == 504


def test_the_acks_of_events_cover_one_that_is_replayed_from_another_node(network, trio):
    """The third node has the request's last event, but not the first, which a peer has accepted."""
    node, peer, third = trio
    events = [{"idempotency_key": key, "amounts": {"a": 1}} for key in ("peer's", "own")]
    assert node.request("POST /events?acks=3", {"events": events[1:]}).status == 200
    network.partition([third.address])
    assert peer.request("POST /events?acks=2", {"events": events[:1]}).status == 200

    for order in events, events[::-1]:
        reply = node.request("POST /events?acks=3&timeout=0.2", {"events": order})
        assert (reply.status, reply.body["acks"]) == (202, 2)


def test_a_peer_that_is_known_to_be_down_gives_no_ack(network):
    """The peer acknowledged the first attempt, but has crashed by the time of the retry."""
    node, peer = (network.start(address, ["h1:1"]) for address in ("h1:1", "h2:1"))
    network.run(3)
    assert node.request("POST /increment?acks=2", key="order-1").status == 200
    network.kill("h2:1")
    network.wait_until(lambda: not node.peers.get(peer.id).is_reachable)
    assert node.request("POST /increment?acks=2&timeout=0.1", key="order-1").status == 202


def test_a_peer_that_has_given_up_on_its_seed_does_not_make_a_node_ready(network):
    """h2 is ready but empty, so a sync with it finishes long before the download from h1."""
    network.start("h1:1").increment_many({f"c{number}": 1 for number in range(999)} | {"a": 7})
    network.cut_links = {("h1:1", "h2:1"), ("h2:1", "h1:1")}
    network.wait_until(network.start("h2:1", ["h1:1"]).has_joined, timeout_s=60)
    network.rows_per_s = 500
    node = network.start("h3:1", ["h1:1", "h2:1"])
    network.wait_until(node.has_joined)
    assert node.count() == 7


def test_an_old_heartbeat_does_not_make_a_node_ready(network, trio):
    """The heartbeat predates all writes, so by its version vector the new node lacks nothing."""
    old = messages.new_status(trio[0].app.cluster, trio[0].store)
    trio[0].increment_many({f"c{number}": 1 for number in range(999)} | {"a": 7})
    network.shut_down("h2:1")
    network.rows_per_s = 500
    node = network.start("h2:1", ["h1:1"])
    network.run(0.3)
    node.handle_peer(protocol.HEARTBEAT, old)
    network.wait_until(node.has_joined)
    assert node.count() == 7


def test_a_node_becomes_ready_although_its_source_never_stops_writing(network):
    """After each download, the source's heartbeats already report newer writes.

    The source writes 300 rows a second, and the link carries 1,000.
    """
    network.rows_per_s, network.encoded_fraction = 1000, 0
    source, numbers = network.start("h1:1"), itertools.count()

    def write_six_rows():
        source.increment_many({f"c{next(numbers) % 2000}": 1 for _ in range(6)})

    network.try_wait_until(write_six_rows, timeout_s=2, step_s=0.02)
    node = network.start("h2:1", ["h1:1"])
    network.wait_until(lambda: write_six_rows() or node.has_joined(), timeout_s=30, step_s=0.02)


def test_a_fresh_read_fails_after_a_cold_start_until_a_seed_has_responded(network, disks):
    """h1's file says that h2 has left, but h2 may have restarted too, and taken writes since."""
    seeds = ["h1:1", "h2:1"]
    first, _ = [network.start(address, seeds) for address in seeds]
    network.run(3)
    for address in reversed(seeds):
        network.shut_down(address)
    node = network.start("h1:1", seeds, file=first.release_file())
    network.wait_until(node.has_joined, timeout_s=60)
    assert node.request("GET /count?fresh=true").problem == "peers-dead"


def test_a_long_download_does_not_use_up_the_join_timeout(network):
    """The source crashes after 12 seconds. The 10-second timeout starts when the download fails."""
    network.start("h1:1").increment_many({f"n{number}": 1 for number in range(150)})
    network.run(3)
    network.rows_per_s = 10
    node = network.start("h2:1", ["h1:1"])
    network.run(12)
    network.kill("h1:1")
    network.wait_until(lambda: node.app.replicator.failed_syncs, timeout_s=60)
    network.run(network.config.join_timeout / 2)
    assert not node.has_joined()


def test_a_heartbeat_for_its_previous_incarnation_does_not_make_a_node_ready(network, trio):
    """The heartbeat was meant for the previous process at h2, and predates all the writes."""
    old = messages.new_heartbeat(trio[0].app.cluster, trio[0].store, "h2:1")
    trio[0].increment_many({f"c{number}": 1 for number in range(999)} | {"a": 7})
    for address in "h2:1", "h3:1":
        network.shut_down(address)

    network.rows_per_s = 500
    node = network.start("h2:1", ["h1:1"])
    node.handle_peer(protocol.HEARTBEAT, old._replace(members=[]))
    network.wait_until(node.has_joined)
    assert node.count() == 7


@pytest.mark.parametrize("order", [(0, 1, 2), (2, 1, 0)])
def test_the_last_node_stops_at_once_and_says_that_its_counts_are_gone(network, caplog, order):
    addresses = ["h1:1", "h2:1", "h3:1"]
    network.start("h1:1").increment()
    network.start("h2:1", ["h1:1"])
    network.start("h3:1", ["h2:1"])
    network.wait_until(network.is_healthy)
    caplog.clear()
    for number in order:
        network.run(network.config.drain_timeout)  # Until then, a peer may be restarting.
        assert network.shut_down(addresses[number]) < 0.5
    warnings = [record.message for record in caplog.records if record.levelname == "WARNING"]
    assert warnings == ["this was the last node, and its counts were only in memory; see --data"]


@pytest.mark.parametrize("pause_s", [0, 4])
def test_the_last_node_waits_before_stopping_if_a_peer_has_only_just_left(network, caplog, pause_s):
    """That peer may be restarting, and the last node has the only copy of the counts."""
    addresses = ["h1:1", "h2:1"]
    first, last = (network.start(address, addresses) for address in addresses)
    first.increment(amount=7)
    network.wait_until(network.is_healthy)
    network.shut_down(first.address)
    network.run(pause_s)
    last.stop()
    network.run(4)
    assert "to stop at once, repeat the signal" in caplog.text

    restarted = network.start(first.address, addresses)
    network.wait_until(lambda: not last.alive)
    assert restarted.count() == 7


def test_the_last_node_hands_its_counts_to_a_seed_that_has_restarted_unnoticed(network):
    first, last = network.start("h1:1"), network.start("h2:1", ["h1:1"])
    first.increment(amount=7)
    network.wait_until(network.is_healthy)

    # h1 restarts empty while it is cut off, so h2 still believes that it is the last node.
    network.shut_down("h1:1")
    network.partition(["h1:1"])
    restarted = network.start("h1:1")
    network.wait_until(restarted.has_joined)

    network.heal()
    network.shut_down(last.address)
    assert restarted.count() == 7


def test_a_peer_that_is_replaced_while_a_write_waits_gives_one_ack(network):
    """The old and the new process at h2 both acknowledge the write, but only one still has it."""
    node, _ = (network.start(address, ["h1:1"]) for address in ("h1:1", "h2:1"))
    network.wait_until(network.is_healthy)
    replies = []
    network.spawn(node, lambda: replies.append(node.handle("POST /increment?acks=3")))
    network.run(1.5)

    # The cut links keep the nodes from probing h2's address, and so from seeing that the old
    # process has been replaced.
    network.kill("h2:1")
    network.cut_links = {("h1:1", "h2:1"), ("h2:1", "h2:1")}
    network.start("h2:1", ["h1:1"])
    network.wait_until(lambda: replies)
    assert (replies[0].status, replies[0].body["acks"]) == (202, 2)


def test_a_node_with_a_file_stays_a_member_if_only_a_crashed_peer_has_confirmed(
    network, disks, trio
):
    """The file may have the only copy of some counts, so fresh reads must go on waiting for it."""
    stopping, crashed, reader = trio

    # h2 writes while h3 is cut off, and then crashes. Only h1 has those writes now.
    network.partition([reader.address])
    fill(crashed, 500)
    network.run(15)
    network.kill(crashed.address)
    network.run(15)

    network.rows_per_s = 10  # so that the transfer outlasts --drain-timeout
    network.heal()
    network.run(2)
    network.shut_down(stopping.address)
    assert stopping.id in [peer.id for peer in reader.peers.current()]


def test_fresh_reads_fail_after_a_node_has_stopped_with_the_only_copy_in_its_file(
    network, disks, trio
):
    for node in trio:
        fail_syncs(node)
    trio[0].increment()
    network.shut_down("h1:1")
    trio[2].handlers = counter_server.internal_routes(trio[2].app)  # h3 accepts syncs again.
    network.run(10)
    assert trio[1].request("GET /count/a?fresh=true").status == 504


def test_a_stopping_node_without_seeds_hands_its_counts_to_a_peer_that_has_restarted(network):
    first = network.start("h1:1")
    network.start("h2:1", ["h1:1"])
    assert first.request("POST /increment/a?amount=7&acks=2").status == 200

    # h2 restarts while h1 is cut off, and so becomes ready without the counts.
    network.shut_down("h2:1")
    network.partition(["h1:1"])
    second = network.start("h2:1", ["h1:1"])
    network.wait_until(second.has_joined, timeout_s=60)

    network.heal()
    network.shut_down("h1:1")
    assert second.count() == 7


def test_a_peer_that_is_stopping_gives_no_ack(network, trio):
    """A stopping node waits only until its peers have the writes that it had before the drain."""
    behind, stopping, writer = trio
    behind.paused_until = NEVER
    stopping.increment()
    stopping.stop()
    network.run(0.1)
    assert writer.request("POST /increment?acks=2&timeout=1").status == 202


def test_a_node_that_is_stopping_does_not_count_itself_as_the_ack_of_a_retry(network, trio):
    behind, stopping, writer = trio
    behind.paused_until = NEVER
    stopping.increment()
    stopping.stop()
    network.run(0.1)
    writer.request("POST /increment?acks=2&timeout=0.5", key="order-1")
    assert stopping.request("POST /increment?acks=2", key="order-1").problem == "stopping"


def test_a_cluster_that_stops_all_at_once_says_that_its_counts_are_gone(network, trio, caplog):
    trio[0].increment()
    network.wait_until(network.is_healthy)
    caplog.clear()
    for node in trio:
        node.stop()
    network.run(10)
    warnings = {record.message for record in caplog.records if record.levelname == "WARNING"}
    assert warnings == {
        "no peer is staying, and this node's counts were only in memory; see --data"
    }


def test_nodes_that_stop_together_do_not_confirm_each_others_counts(network, trio, caplog):
    network.partition(["h3:1"])
    trio[0].increment()
    network.run(10)
    for node in trio[:2]:
        node.stop()
    network.run(10)
    assert UNCONFIRMED in caplog.text
    assert "keep this node's data file" not in caplog.text


def test_a_late_heartbeat_of_its_previous_incarnation_gives_a_node_no_ack(network, disks):
    """The heartbeat could make the crashed process look like a peer with a copy of the write."""
    old = network.start("h1:1")
    old.request("POST /increment?durable=true", key="order-1")
    late = messages.new_status(old.app.cluster, old.store)
    network.kill("h1:1")
    network.cut_links = {("h1:1", "h1:1")}
    node = network.start("h1:1", file=old.release_file())
    network.wait_until(node.has_joined)

    late = late._replace(sender=late.sender._replace(address="h1:1"))
    network.spawn(node, lambda: node.handle_peer(protocol.HEARTBEAT, late), 0.5)
    assert node.request("POST /increment?acks=2", key="order-1").status == 202


def test_a_node_with_a_file_does_not_leave_if_no_peer_stays(network, disks):
    """If it left, a peer that is restarting could serve fresh reads without this node's counts."""
    node = network.start("h1:1")
    network.start("h2:1", ["h1:1"])
    network.wait_until(network.is_healthy)
    network.shut_down("h2:1")
    node.increment()
    network.shut_down("h1:1")
    assert not node.peers.own.has_left


def test_a_lenient_batch_counts_once_although_its_retry_lists_the_entries_in_another_order(
    network, trio
):
    """Both entries fall on the same day, but one is two hours in the future and so is skipped."""
    network.partition(["h1:1"])
    entries = [[int(network.true_time()) + ahead_s, 5] for ahead_s in (0, 7200)]
    for node, body in (trio[0], {"v@1d": entries}), (trio[1], {"v@1d": entries[::-1]}):
        request = "POST /increments", body, "order-1", network.true_time()
        network.spawn(node, partial(node.handle, *request, prefer="handling=lenient"))
    network.run(1)
    network.heal()
    network.run(10)
    assert [node.count("v@1d") for node in trio] == [5, 5, 5]
