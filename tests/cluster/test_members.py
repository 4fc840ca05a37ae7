"""Which nodes are members of the cluster, according to one of them."""

import random

import pytest

from counter.cluster import members as members_module
from counter.cluster.members import Members
from counter.cluster.messages import ALIVE, ENDED, LEFT, SUSPECT, Member, Message
from counter.crdt.identifiers import MAX_SEQUENCE, new_replica
from counter.runtime.config import Config

A = "aaaaaaaa-0000-8000"
B = "bbbbbbbb-0000-8000"
PEER = Member(A, "h2:1", incarnation=5)


@pytest.fixture
def members():
    """Return the members that a node knows, which has heard from one peer at the time 0."""
    members = Members(Config(peer_timeout=5.0), "h1:1", random.Random(1))
    members.sweep(0.0)
    members.heard_answer(Message(PEER, 1e9, nonce="1"), "h2:1", now=0.0, ahead_s=0.0)
    return members


def hear(members, *rumors, sender=PEER, now=1.0):
    members.heard_request(Message(sender, 1e9, version="2", rumors=rumors), now)


def list_active(members):
    return [peer.member for peer in members.active()]


def sweep(members, first, last):
    """Sweep once in each second, as a node does."""
    for now in range(first, last + 1):
        members.sweep(now)


def fail(members, state, now=1.0):
    """Record that a conversation with the peer has failed."""
    members.failed("h2:1", state, since=now, began=now, now=now)


def test_a_peer_that_does_not_answer_is_lost_after_the_peer_timeout(members):
    fail(members, SUSPECT)
    sweep(members, 1, 5)
    assert list_active(members) == [PEER._replace(state=SUSPECT)]
    sweep(members, 6, 6)
    assert list_active(members) == []
    assert members.lost() == [PEER._replace(state=SUSPECT)]


def test_a_lost_peer_stays_lost_when_others_find_its_process_ended(members):
    fail(members, SUSPECT)
    sweep(members, 1, 6)
    hear(members, PEER._replace(state=ENDED), sender=Member(B, "h3:1"), now=7.0)
    assert list_active(members) == [Member(B, "h3:1")]


def test_news_reach_all_peers_if_there_are_few():
    members = Members(Config(fanout=1), "h1:1", random.Random(1))
    hear(members, Member(B, "h3:1"))
    assert set(members.take_urgent(now=1.0)) == {"h2:1", "h3:1"}


def test_a_peer_may_hold_less_than_before(members):
    """Its machine may have been set back to an earlier snapshot."""
    (peer,) = members.active()
    members.record_ack(A, B, 5)
    assert peer.has((B, 5), since=0.0)
    members.record_ack(A, B, 4)
    assert not peer.has((B, 5), since=0.0)


def test_only_the_suspect_itself_can_refute_a_suspicion(members):
    """It does so with a greater incarnation, which others pass on."""
    fail(members, SUSPECT)
    hear(members, PEER, sender=Member(B, "h3:1"))
    sweep(members, 1, 7)
    assert PEER not in list_active(members)
    refutation = PEER._replace(incarnation=6)
    hear(members, refutation, sender=Member(B, "h3:1"))
    assert refutation in list_active(members)


def test_a_node_refutes_that_it_has_failed(members):
    suspicion = members.own._replace(incarnation=7, state=SUSPECT)
    hear(members, suspicion)
    assert members.own == suspicion._replace(incarnation=8, state=ALIVE)
    assert members.own in members.take_rumors("")


def test_a_node_that_has_left_is_no_member(members):
    hear(members, PEER._replace(state=LEFT))
    assert members.known() == []
    hear(members, PEER, sender=Member(B, "h3:1"))
    assert PEER not in list_active(members)


def test_a_node_that_answers_at_an_address_replaces_its_former_node(members):
    successor = Member(B, "h2:1")
    members.heard_answer(Message(successor, 1e9, nonce="1"), "h2:1", now=1.0, ahead_s=0.0)
    assert list_active(members) == [successor]


def test_a_node_that_was_suspended_loses_no_peer(members):
    """It has heard from nobody meanwhile, so that proves nothing."""
    fail(members, SUSPECT)
    sweep(members, 1000, 1004)
    assert len(members.active()) == 1
    sweep(members, 1005, 1010)
    assert members.active() == []


def test_a_peer_whose_process_has_ended_is_lost_at_once_and_forgotten_after_a_day(members):
    fail(members, ENDED)
    assert list_active(members) == []
    members.sweep(86_000.0)
    assert len(members.lost()) == 1
    members.sweep(86_402.0)
    assert members.known() == []


def test_a_change_travels_with_a_limited_number_of_messages(members, monkeypatch):
    """The newest changes come first."""
    monkeypatch.setattr(members_module, "MAX_RUMORS", 1)
    assert members.take_rumors("") == [PEER]
    new = Member(B, "h3:1")
    hear(members, new)
    taken = [members.take_rumors("") for _ in range(8)]
    assert taken[0] == [new]
    assert taken.count([PEER]) == 3
    assert taken.count([new]) == 4
    assert taken[7] == []


def test_peers_that_never_sent_a_message_make_room_for_others(members, monkeypatch):
    monkeypatch.setattr(members_module, "MAX_PEERS", 10)
    rng = random.Random(1)
    hear(members, *[Member(new_replica(rng.getrandbits), "h3:1") for _ in range(20)])
    hear(members, sender=Member(B, "h4:1"))
    assert PEER in list_active(members)


def test_a_liar_neither_ends_a_node_nor_fills_its_memory(monkeypatch):
    monkeypatch.setattr(members_module, "MAX_PEERS", 100)
    rng = random.Random(1)
    members = Members(Config(), "h:1", rng)
    former_id = members.own.id
    liar = Member(B, "h:2")
    hear(members, Member(former_id, "h:1", MAX_SEQUENCE, SUSPECT), sender=liar)
    assert members.own.id != former_id
    assert members.own.incarnation == 0

    for number in range(300):
        sender = Member(new_replica(rng.getrandbits), "h:4")
        rumors = [Member(new_replica(rng.getrandbits), "h:3") for _ in range(10)]
        hear(members, *rumors, sender=sender, now=2.0 + number)
        hear(members, sender=liar, now=2.5 + number)
    assert len(members.active()) <= 100
    assert liar in list_active(members)


def test_the_log_tells_once_that_a_clock_differs(members):
    for ahead_s in (30.0, 30.1):
        members.heard_answer(Message(PEER, 1e9), "h2:1", now=1.0, ahead_s=ahead_s)
    assert [line for line in members.pop_log_lines() if "clock" in line] == [
        "clock of a peer: h2:1 ahead_s=30.0"
    ]
