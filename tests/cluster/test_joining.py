"""When a node that joins the cluster is ready for clients."""

import socket
from socket import AF_INET, AF_INET6, SOCK_STREAM

import pytest

from counter.cluster.channel import look_up
from counter.cluster.joining import Joining


@pytest.fixture
def joining():
    """Return the progress of a node with two seeds.  One of them leads to two addresses."""
    joining = Joining(["seed:1", "other:1"], deadline=10.0)
    joining.resolved("seed:1", ["h1:1", "h2:1"])
    joining.resolved("other:1", ["h3:1"])
    return joining


def update(joining, now=1.0, active=(), lost=(), absent=()):
    return joining.update(now, active, lost, is_absent=lambda address: address in absent)


def test_a_node_without_seeds_is_ready_at_once():
    assert Joining([], deadline=10.0).is_ready


def test_a_node_is_ready_when_all_known_addresses_have_sent_everything(joining):
    joining.finish(["h1:1", "h2:1"])
    assert update(joining, active=["h4:1"]) == ["h3:1", "h4:1"]
    assert joining.waits_for == ["h3:1", "h4:1"]
    joining.finish(["h3:1", "h4:1"])
    update(joining, active=["h4:1"])
    assert joining.is_ready


def test_it_does_not_wait_for_nodes_that_are_lost(joining):
    joining.finish(["h1:1", "h2:1"])
    update(joining, lost=["h3:1"])
    assert joining.is_ready


def test_after_the_join_timeout_it_waits_only_for_nodes_that_exist(joining):
    joining.finish(["h1:1"])
    assert update(joining, now=9.9, absent=["h2:1", "h3:1"]) == ["h2:1", "h3:1"]
    assert update(joining, now=10.0, absent=["h3:1"]) == ["h2:1"]
    update(joining, now=10.0, absent=["h2:1", "h3:1"])
    assert joining.is_ready


def test_a_seed_without_an_address_counts_until_the_join_timeout():
    joining = Joining(["seed:1"], deadline=10.0)
    update(joining, now=9.9)
    assert joining.waits_for == ["seed:1"]
    update(joining, now=10.0)
    assert joining.is_ready


def test_a_certificate_may_be_for_the_name_of_the_seed(joining):
    assert joining.seed_of("h2:1") == "seed:1"
    assert joining.seed_of("h4:1") == "h4:1"


def test_a_seed_has_only_one_address_if_localhost_has_two(monkeypatch):
    """Nodes listen with IPv4, and a node would wait for the other address."""
    addresses = [
        (AF_INET6, SOCK_STREAM, 6, "", ("::1", 8081, 0, 0)),
        (AF_INET, SOCK_STREAM, 6, "", ("127.0.0.1", 8081)),
    ]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: addresses)
    assert look_up("localhost:8081") == ["127.0.0.1:8081"]
