"""State transitions in the peer table. tests/simulation covers gossip between nodes."""

import random
from dataclasses import replace

import pytest

import peers
from counter.crdt.identifiers import new_replica
from counter.protocol.messages import MAX_INCARNATION, Member, State
from peers import REMOVE_AFTER_S, PeerTable

OWN = Member("00000000-0000-8000", "h1:1")
PEER = Member("aaaaaaaa-0000-8000", "h2:1", incarnation=5)
OTHER = Member("bbbbbbbb-0000-8000", "h3:1")


def make_table(own):
    return PeerTable(own, timeout_s=5.0, rng=random.Random(1))


@pytest.fixture
def table():
    return make_table(OWN)


@pytest.fixture
def peer(table):
    """A peer that was last heard from at time 0."""
    table.merge([PEER], now=0)
    table.peers[PEER.id].heard_at = 0
    return table.peers[PEER.id]


def test_a_silent_peer_is_suspect_and_then_dead(table, peer):
    table.record_failure(peer, sent_at=1, now=2, refused=False)
    table.expire(now=5.9, paused_s=0)
    assert peer.state is State.SUSPECT
    table.expire(now=6, paused_s=0)
    assert peer.state is State.DEAD


def test_a_refused_connection_means_dead_at_once_and_removed_after_a_day(table, peer):
    table.record_failure(peer, sent_at=1, now=1, refused=True)
    table.expire(now=REMOVE_AFTER_S, paused_s=0)
    assert table.peers[PEER.id].state is State.DEAD
    table.expire(now=REMOVE_AFTER_S + 1, paused_s=0)
    assert table.peers == {}


def test_gossip_does_not_postpone_the_removal_of_a_dead_peer(table, peer):
    """If each new node restarted the timer, daily restarts would keep the peer listed forever."""
    table.record_failure(peer, sent_at=1, now=1, refused=True)
    newcomer = make_table(OTHER)
    newcomer.merge(table.members(now=REMOVE_AFTER_S - 9), now=0)
    assert PEER.id in newcomer.peers
    newcomer.expire(now=10, paused_s=0)
    assert PEER.id not in newcomer.peers


def test_a_peer_that_we_cannot_dial_stays_alive_while_it_reaches_us(table, peer):
    peer.heard_at = 1.5
    table.record_failure(peer, sent_at=1, now=2, refused=True)
    assert peer.state is State.ALIVE
    table.record_failure(peer, sent_at=5, now=5, refused=True)
    assert peer.state is State.DEAD


def test_time_that_this_node_spent_suspended_does_not_count_against_a_suspect(table, peer):
    table.record_failure(peer, sent_at=1, now=1, refused=False)
    table.expire(now=1000, paused_s=998)
    assert peer.state is State.SUSPECT
    table.expire(now=1004, paused_s=0)
    assert peer.state is State.DEAD


def test_gossip_that_a_peer_is_dead_only_makes_it_suspect(table, peer):
    table.merge([replace(PEER, state=State.DEAD)], now=1)
    assert peer.state is State.SUSPECT


@pytest.mark.parametrize("state", [State.SUSPECT, State.DEAD, State.LEFT])
def test_only_a_higher_incarnation_revives_a_peer(table, peer, state):
    table.set_state(peer, state, since=1)
    table.merge([PEER, replace(PEER, state=State.SUSPECT)], now=2)
    assert peer.state is state
    table.merge([replace(PEER, incarnation=6)], now=3)
    assert peer.state is State.ALIVE


def test_a_node_refutes_a_suspicion_about_itself(table):
    table.merge([replace(OWN, incarnation=7, state=State.SUSPECT)], now=1)
    assert table.own == replace(OWN, incarnation=8)


def test_a_suspicion_at_the_maximum_incarnation_makes_a_node_change_its_id(table):
    table.merge([replace(OWN, incarnation=MAX_INCARNATION, state=State.SUSPECT)], now=1)
    assert table.own.id != OWN.id
    assert table.own.state is State.ALIVE


def test_a_new_node_at_an_address_replaces_the_old_one(table, peer):
    table.record_occupant(PEER.address, OTHER.id, now=1)
    assert peer.state is State.LEFT


def test_digests_match_once_lists_have_been_exchanged(table, peer):
    table.record_failure(peer, sent_at=1, now=1, refused=True)
    other = make_table(OTHER)
    other.merge([PEER, *table.members(now=2)], now=2)
    assert table.digest() != other.digest()
    table.merge(other.members(now=2), now=2)
    assert table.digest() == other.digest()


def test_a_flood_of_members_neither_fills_memory_nor_evicts_real_peers(table, peer, monkeypatch):
    monkeypatch.setattr(peers, "MAX_PEERS", 10)
    table.merge([Member(new_replica(), "h9:1") for _ in range(100)], now=1)
    assert len(table.peers) == 10
    assert PEER.id in table.peers
