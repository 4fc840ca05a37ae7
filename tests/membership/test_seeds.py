"""Which seeds a node still has to find."""

import pytest

from counter.membership.seeds import Seeds
from counter.rpc.client import Target
from counter.rpc.errors import PeerDown, PeerError

ONE, TWO = Target("one", "h1:1"), Target("two", "h2:1")


def make_seeds(dns):
    """Return resolved seeds, given the addresses of each name."""
    seeds = Seeds(dns, "own", dns.get)
    for name in dns:
        seeds.resolve(name)
    return seeds


def test_a_seed_is_missing_until_all_of_its_addresses_are_found():
    seeds = make_seeds({"all:1": ["h1:1", "h2:1"]})
    assert seeds.missing([ONE]) == {"all:1": ["h2:1"]}
    assert seeds.missing([ONE, TWO]) == {}


def test_a_seed_without_an_address_is_missing():
    assert make_seeds({"later:1": []}).missing([ONE]) == {"later:1": []}


@pytest.mark.parametrize("responder", ["one", "own"])
def test_a_seed_is_found_through_the_node_that_responded_there(responder):
    seeds = make_seeds({"mapped:1": ["host:1"]})
    seeds.record_success(Target(responder, "host:1"))
    assert seeds.missing([ONE]) == {}


def test_a_seed_that_led_to_this_node_is_missing_again_once_it_fails():
    """It is a load balancer, and this node is cut off from the others behind it."""
    seeds = make_seeds({"balancer:1": ["h1:1"]})
    seeds.record_success(Target("own", "h1:1"))
    assert seeds.unreached() == []
    seeds.record_failure("h1:1", PeerError())
    assert seeds.unreached() == ["balancer:1"]


@pytest.mark.parametrize("listening", ["127.0.0.1:1", "[::1]:1"])
def test_one_address_family_of_a_dual_stack_seed_is_enough(listening):
    seeds = make_seeds({"localhost:1": ["127.0.0.1:1", "[::1]:1"]})
    assert seeds.missing([Target("one", listening)]) == {}


@pytest.mark.parametrize("error, expected", [(PeerDown(), True), (PeerError(), False)])
def test_only_a_seed_that_refuses_connections_is_down(error, expected):
    seeds = make_seeds({"seed:1": ["h1:1"]})
    seeds.record_failure("h1:1", error)
    assert seeds.are_all_down() is expected


def test_a_certificate_is_checked_against_the_name_of_the_seed():
    seeds = make_seeds({"seed:1": ["h1:1"]})
    assert seeds.server_name("h1:1") == "seed"
    assert seeds.server_name("h4:1") == "h4"


def test_an_address_is_not_checked_against_a_seed_that_has_moved_away():
    dns = {"old:1": ["h1:1"], "new:1": ["h1:1"]}
    seeds = make_seeds(dns)
    dns["old:1"] = ["h2:1"]
    seeds.resolve("old:1")
    assert seeds.server_name("h1:1") == "new"
