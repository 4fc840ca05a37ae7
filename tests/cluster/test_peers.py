"""Merging member lists, and dropping silent peers. tests/scenarios covers gossip between nodes."""

import pytest

from counter.cluster.membership import PeerState
from counter.cluster.protocol import MAX_PEERS
from peers import REMOVE_AFTER_S
from tests.cluster.fakes import new_idle_node, new_member, new_message, respond

pytestmark = pytest.mark.quick

TIMEOUT_S = 5.0  # the default of --peer-timeout
PEER = new_member("h2:1", heartbeat=5)
OTHER_NODE_AT_PEERS_ADDRESS = new_member("h2:1")


@pytest.fixture
def node():
    """A node with one peer, which was last heard from at time 0."""
    node = new_idle_node()
    node.gossip.merge([PEER])
    return node


def sweep_at(node, now):
    """Move a node's clock to `now`, and let the node drop its silent peers."""
    node.clock.now = now
    node.gossip.drop_silent_peers()


# Merging and dropping


def test_a_silent_peer_is_dead_after_the_timeout(node):
    sweep_at(node, TIMEOUT_S - 0.1)
    assert node.cluster.peers.get(PEER.id).state is PeerState.ACTIVE
    sweep_at(node, TIMEOUT_S)
    assert node.cluster.peers.get(PEER.id).state is PeerState.DEAD


def test_a_heartbeat_that_arrives_while_members_are_listed_is_not_from_the_future(node):
    """Peers would reject the whole heartbeat if an entry had been silent for a negative time."""

    def read_time_0_just_before_a_heartbeat_arrives_at_time_1():
        node.clock.monotonic = lambda: 1.0
        node.gossip.merge([PEER._replace(heartbeat=6)])
        return 0.0

    node.clock.monotonic = read_time_0_just_before_a_heartbeat_arrives_at_time_1

    [member] = node.cluster.peers.members()

    assert member.silent_s == 0.0


@pytest.mark.parametrize("has_left", [False, True], ids=["dead", "left"])
def test_a_peer_that_is_gone_is_eventually_removed(node, has_left):
    node.gossip.merge([PEER._replace(has_left=has_left)])

    sweep_at(node, REMOVE_AFTER_S - 1)
    assert node.cluster.peers.get(PEER.id)

    sweep_at(node, REMOVE_AFTER_S)
    assert node.cluster.peers.members() == []


def test_gossip_does_not_postpone_the_removal_of_a_dead_peer(node):
    """If each new node restarted the timer, daily restarts would keep the peer listed forever."""
    node.clock.now = REMOVE_AFTER_S - 9
    newcomer = new_idle_node(clock=node.clock)
    newcomer.gossip.merge(node.cluster.peers.members())
    assert newcomer.cluster.peers.dead()

    sweep_at(newcomer, REMOVE_AFTER_S + 1)
    newcomer.gossip.merge(node.cluster.peers.members())
    assert newcomer.cluster.peers.members() == []


@pytest.mark.parametrize("has_left", [False, True], ids=["dead", "left"])
def test_only_a_higher_heartbeat_counter_revives_a_peer(node, has_left):
    node.gossip.merge([PEER._replace(heartbeat=5, has_left=has_left)])
    sweep_at(node, TIMEOUT_S)

    revived = node.gossip.merge([PEER._replace(heartbeat=5)])
    assert revived == []

    revived = node.gossip.merge([PEER._replace(heartbeat=6)])
    assert [peer.id for peer in revived] == [PEER.id]
    assert node.cluster.peers.active() == revived


def test_a_node_refutes_a_claim_that_it_has_left(node):
    own_entry = node.cluster.peers.renew_entry()
    claim = own_entry._replace(has_left=True)

    node.gossip.merge([claim])

    assert node.cluster.peers.get(own_entry.id) is None  # The node is not its own peer.
    next_entry = node.cluster.peers.renew_entry()
    assert next_entry.is_newer_than(claim)


def test_a_member_without_an_address_is_ignored(node):
    assert node.gossip.merge([new_member(address="")]) == []


def test_many_restarts_neither_overflow_the_table_nor_evict_a_dead_peer(node):
    """A node gets a new id at each start, so every restart leaves an entry behind."""
    sweep_at(node, 60)  # PEER is now dead.
    left_behind = [new_member("h9:1", has_left=True) for _ in range(2 * MAX_PEERS)]

    node.gossip.merge(left_behind)

    assert len(node.cluster.peers.members()) == MAX_PEERS
    assert [peer.id for peer in node.cluster.peers.dead()] == [PEER.id]


# Responses to heartbeats


def test_a_failed_heartbeat_makes_a_peer_unreachable_but_leaves_it_active(node):
    respond(node, new_message(PEER))
    assert node.cluster.peers.reachable()

    node.cluster.peers.record_probe(PEER.address, 1, responder_id=None)

    assert node.cluster.peers.reachable() == []
    assert node.cluster.peers.active() == [node.cluster.peers.get(PEER.id)]


@pytest.mark.parametrize("silent_s", [1, TIMEOUT_S], ids=["active", "dead"])
def test_a_new_node_at_an_address_replaces_the_one_that_was_there(node, silent_s):
    sweep_at(node, silent_s)
    respond(node, new_message(OTHER_NODE_AT_PEERS_ADDRESS), sent_at=silent_s)
    assert node.cluster.peers.get(PEER.id).state is PeerState.LEFT


def test_a_node_replaces_a_dead_peer_that_had_its_address_before_it_started(node):
    previous = new_member("h1:1", silent_s=TIMEOUT_S)
    node.gossip.merge([previous])
    respond(node, new_message(node.cluster.peers.own))
    assert node.cluster.peers.has_left(previous.id)


def test_a_late_response_from_the_previous_node_at_an_address_does_not_replace_a_peer(node):
    """The heartbeat was sent at time -1, and PEER has been heard from since, at time 0."""
    respond(node, new_message(OTHER_NODE_AT_PEERS_ADDRESS), sent_at=-1)
    assert node.cluster.peers.get(PEER.id).is_active


def test_a_peer_that_is_alive_beside_a_new_node_at_its_address_is_replaced_only_once_dead(node):
    node.gossip.merge([OTHER_NODE_AT_PEERS_ADDRESS])
    sweep_at(node, 1)
    node.gossip.merge([PEER._replace(heartbeat=6)])

    for now, state in (2, PeerState.ACTIVE), (1 + TIMEOUT_S, PeerState.LEFT):
        sweep_at(node, now)
        respond(node, new_message(OTHER_NODE_AT_PEERS_ADDRESS), sent_at=now)
        assert node.cluster.peers.get(PEER.id).state is state
