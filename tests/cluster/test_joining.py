"""When a joining node becomes ready."""

import pytest

from counter.cluster.joining import STALL_TIMEOUT_S, JoinProgress, Readiness, Seeds
from counter.protocol.errors import PeerDown, PeerError, PeerRejected
from counter.protocol.messages import NO_BACKLOG, Member

ADDRESSES = ["h1:1", "h2:1"]
OWN = Member("own id", "own:1")


def members_at(addresses):
    return [Member(f"id of {address}", address) for address in addresses]


class Joiner:
    """A node with a join timeout of ten seconds and one seed."""

    def __init__(self, addresses=ADDRESSES, error=None):
        self.now = 0.0
        self.seeds = Seeds(["seed:1"])
        self.seeds.set_addresses("seed:1", addresses)
        if error is not None:
            for address in addresses:
                self.seeds.record_failure(address, error)
        self.readiness = Readiness(self.seeds, 10.0, lambda: self.now)

    def is_ready(self, at=1.0, pulled=(), pending=()):
        """Report the join's progress at time `at`, and return whether the node is then ready.

        Args:
            at: Seconds since the node started.
            pulled: The addresses of the peers that the node has pulled from.
            pending: The addresses of the peers that it has yet to pull from.
        """
        self.now = at
        peers = members_at([*pulled, *pending])
        backlogs = {peer.id: NO_BACKLOG for peer in members_at(pulled)}
        progress = JoinProgress([OWN, *peers], active=peers, required=peers, pulled=backlogs)
        self.readiness.update(progress)
        return not self.readiness.is_joining


def test_a_node_without_seeds_is_ready_immediately():
    assert not Readiness(Seeds([]), 10.0, lambda: 0.0).is_joining


@pytest.mark.parametrize("seed, pulled", [("own:1", []), ("h1:1", ["h1:1"])])
def test_a_new_node_expects_to_be_discovered(monkeypatch, seed, pulled):
    """Pulling from a seed proves nothing, because that seed may have just restarted too."""
    monkeypatch.setattr("counter.cluster.joining.DISCOVERY_GRACE_S", 3.0)
    joiner = Joiner([seed])
    assert joiner.is_ready(at=1.0, pulled=pulled)
    assert joiner.readiness.remaining_grace_s() == 2.0


def test_a_node_is_ready_once_it_has_pulled_from_its_seeds_and_peers():
    joiner = Joiner()
    assert not joiner.is_ready(pulled=["h1:1"], pending=["h3:1"])
    assert joiner.readiness.waiting_for == ["h2:1", "h3:1"]
    assert joiner.is_ready(pulled=[*ADDRESSES, "h3:1"])


@pytest.mark.parametrize(
    "options",
    [{}, {"addresses": []}, {"error": PeerError()}, {"error": PeerDown()}],
    ids=["hangs", "unresolved", "fails", "refuses"],
)
def test_the_join_timeout_bounds_the_wait_for_a_seed(options, caplog):
    joiner = Joiner(**options)
    assert not joiner.is_ready(at=9.9)
    assert joiner.is_ready(at=10.0)
    assert "join timed out" in caplog.text


def test_progress_postpones_the_timeout():
    joiner = Joiner()
    joiner.now = 9.0
    joiner.readiness.record_progress()
    assert not joiner.is_ready(at=8.9 + STALL_TIMEOUT_S)
    assert joiner.is_ready(at=9.0 + STALL_TIMEOUT_S)


def test_a_node_that_its_seeds_reject_stays_unready():
    joiner = Joiner(error=PeerRejected())
    assert not joiner.is_ready(at=999)
    assert not joiner.is_ready(at=999, pulled=["not-a-seed:1"])
    assert joiner.is_ready(at=999, pulled=["h1:1"])


@pytest.mark.parametrize("error, expected", [(PeerDown(), True), (PeerError(), False)])
def test_a_node_uses_its_own_clock_early_only_if_all_seeds_refuse(error, expected):
    joiner = Joiner(error=error)
    assert not joiner.is_ready()
    assert joiner.readiness.has_compared_clocks is expected


@pytest.mark.parametrize("listening", ["127.0.0.1:1", "[::1]:1"])
def test_one_address_family_of_a_dual_stack_seed_is_enough(listening):
    assert Joiner(["127.0.0.1:1", "[::1]:1"]).is_ready(pulled=[listening])


def test_a_certificate_is_checked_against_the_name_of_the_seed():
    assert Joiner().seeds.server_name("h2:1") == "seed"
    assert Joiner().seeds.server_name("h4:1") == "h4"


def test_an_address_is_not_checked_against_a_seed_that_has_moved_away():
    seeds = Seeds(["old:1", "new:1"])
    seeds.set_addresses("old:1", ["h1:1"])
    seeds.set_addresses("new:1", ["h1:1"])
    seeds.set_addresses("old:1", ["h2:1"])
    assert seeds.server_name("h1:1") == "new"
