"""Which seeds a node still has to find."""

from unittest.mock import Mock

import pytest

from counter.cluster.seeds import Seeds
from counter.errors import PeerError, PeerLoading, PeerRefused

pytestmark = pytest.mark.quick

TIMEOUT = PeerError("timed out")


@pytest.fixture
def resolve(monkeypatch):
    """A function that looks up one of some Seeds, while DNS returns the given addresses."""

    def resolve(seeds, name, *addresses):
        monkeypatch.setattr("counter.process.addresses.resolve", lambda _name: set(addresses))
        seeds.resolve(name)

    return resolve


@pytest.fixture
def seeds():
    return Seeds(["seed:1"])


def test_a_seed_is_missing_until_all_of_its_addresses_have_responded(seeds, resolve):
    resolve(seeds, "seed:1", "h1:1", "h2:1")
    seeds.record_response("h1:1")
    assert list(seeds.missing()) == ["h2:1"]
    seeds.record_response("h2:1")
    assert seeds.missing() == {}


def test_a_seed_without_an_address_is_missing(seeds, monkeypatch):
    def fail(_name):
        raise OSError("no such host")

    monkeypatch.setattr("counter.process.addresses.resolve", fail)
    assert seeds.resolve("seed:1") == []
    assert str(seeds.missing()["seed:1"]) == "no such host"


def test_a_loading_seed_that_loses_its_name_is_called_until_it_fails(seeds, resolve, monkeypatch):
    resolve(seeds, "seed:1", "h1:1")
    seeds.record_failure("h1:1", PeerLoading("loading"))
    monkeypatch.setattr("counter.process.addresses.resolve", Mock(side_effect=OSError))
    assert seeds.resolve("seed:1") == ["h1:1"]
    seeds.record_failure("h1:1", TIMEOUT)
    assert seeds.resolve("seed:1") == []
    assert seeds.count_loading() == 0


def test_a_response_outlasts_later_failures_and_lookups(seeds, resolve):
    resolve(seeds, "seed:1", "h1:1")
    seeds.record_response("h1:1")
    seeds.record_failure("h1:1", TIMEOUT)
    resolve(seeds, "seed:1", "h1:1")
    assert seeds.missing() == {}


def test_an_address_that_dns_no_longer_returns_is_not_waited_for(seeds, resolve):
    resolve(seeds, "seed:1", "h1:1")
    resolve(seeds, "seed:1", "h2:1")
    seeds.record_failure("h1:1", TIMEOUT)
    assert list(seeds.missing()) == ["h2:1"]


@pytest.mark.parametrize("listening", ["127.0.0.1:1", "[::1]:1"])
def test_one_address_family_of_a_dual_stack_seed_is_enough(seeds, resolve, listening):
    resolve(seeds, "seed:1", "127.0.0.1:1", "[::1]:1")
    seeds.record_response(listening)
    assert seeds.missing() == {}


def test_a_refusal_stands_until_the_seed_responds(seeds):
    """Or else one failed connection would let a node with the wrong secret become ready."""
    refusal = PeerRefused("wrong secret")
    seeds.record_failure("seed:1", refusal)
    seeds.record_failure("seed:1", PeerError("connection refused"))
    assert seeds.missing() == {"seed:1": refusal}
    seeds.record_response("seed:1")
    assert seeds.missing() == {}


def test_a_response_under_one_name_does_not_hide_a_refusal_under_another(resolve):
    seeds = Seeds(["a:1", "b:1"])
    refusal = PeerRefused("wrong secret")
    resolve(seeds, "b:1", "h1:1", "h2:1")
    seeds.record_response("h1:1")
    resolve(seeds, "a:1", "h1:1")
    seeds.record_failure("h1:1", refusal)
    assert seeds.missing()["h1:1"] is refusal
