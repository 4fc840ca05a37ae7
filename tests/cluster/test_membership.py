"""Which seeds a node still has to find."""

import pytest

from counter.cluster.membership import Seeds
from counter.errors import PeerError, PeerRefused

TIMEOUT = PeerError("timed out")


def resolve_seed(*addresses):
    seeds = Seeds(["seed:1"])
    seeds.set_addresses("seed:1", addresses)
    return seeds


def test_a_seed_is_missing_until_all_of_its_addresses_have_responded():
    seeds = resolve_seed("h1:1", "h2:1")
    seeds.record_outcome("h1:1", error=None)
    assert list(seeds.missing()) == ["h2:1"]
    seeds.record_outcome("h2:1", error=None)
    assert seeds.missing() == {}


def test_a_seed_without_an_address_is_missing():
    seeds = Seeds(["later:1"])
    seeds.record_outcome("later:1", TIMEOUT)
    assert seeds.missing() == {"later:1": TIMEOUT}


def test_a_response_outlasts_later_failures_and_lookups():
    seeds = resolve_seed("h1:1")
    seeds.record_outcome("h1:1", error=None)
    seeds.record_outcome("h1:1", TIMEOUT)
    seeds.set_addresses("seed:1", ["h1:1"])
    assert seeds.missing() == {}


def test_an_address_that_dns_no_longer_returns_is_not_waited_for():
    seeds = resolve_seed("h1:1")
    seeds.set_addresses("seed:1", ["h2:1"])
    seeds.record_outcome("h1:1", TIMEOUT)
    assert list(seeds.missing()) == ["h2:1"]


@pytest.mark.parametrize("listening", ["127.0.0.1:1", "[::1]:1"])
def test_one_address_family_of_a_dual_stack_seed_is_enough(listening):
    seeds = resolve_seed("127.0.0.1:1", "[::1]:1")
    seeds.record_outcome(listening, error=None)
    assert seeds.missing() == {}


def test_a_refusal_stands_until_the_seed_responds():
    """Or else one failed connection would let a node with the wrong secret become ready."""
    seeds, refusal = Seeds(["h1:1"]), PeerRefused("wrong secret")
    for error in refusal, PeerError("connection refused"):
        seeds.record_outcome("h1:1", error)
    assert seeds.missing() == {"h1:1": refusal}
    seeds.record_outcome("h1:1", error=None)
    assert seeds.missing() == {}


def test_a_response_under_one_name_does_not_hide_a_refusal_under_another():
    seeds, refusal = Seeds(["a:1", "b:1"]), PeerRefused("wrong secret")
    seeds.set_addresses("b:1", ["h1:1", "h2:1"])
    seeds.record_outcome("h1:1", error=None)
    seeds.set_addresses("a:1", ["h1:1"])
    seeds.record_outcome("h1:1", refusal)
    assert seeds.missing()["h1:1"] is refusal
