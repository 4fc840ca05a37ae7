"""A durable write with `Prefer: acks=2` waits briefly for a second copy, but never fails for it.

Time is virtual, so durations are exact. Setting `paused_until` makes a node hang.
"""

from dataclasses import replace

import pytest

from counter.cluster.sync_state import SLOW_AFTER_S
from tests.scenarios.broken_syncs import fail_syncs
from tests.simulation.network import NEVER

NO_WAIT = pytest.approx(0, abs=0.001)


def time_increment(node, query="durable=true"):
    """Return how many seconds an increment that prefers a copy takes, with an instant disk."""
    node.app.data_file.wait_until_saved = lambda _id, _timeout_s: True
    began_at = node.network.now
    assert node.request(f"POST /increment/a?{query}", prefer="acks=2").status == 200
    return node.network.now - began_at


def freeze(nodes):
    for node in nodes:
        node.paused_until = NEVER


def test_a_standalone_node_does_not_wait(network, disks):
    node = network.start("h1:1", [])
    network.run(3)
    assert time_increment(node) == NO_WAIT


@pytest.mark.parametrize(("frozen", "healthy"), [(1, 2), (2, 1)])
def test_the_copy_is_made_although_one_peer_hangs(disks, trio, frozen, healthy):
    freeze([trio[frozen]])
    time_increment(trio[0])
    assert trio[healthy].count() == 1


def test_peers_that_miss_the_wait_are_not_awaited_until_they_recover(network, disks, trio):
    node, *peers = trio
    freeze(peers)
    assert time_increment(node) == pytest.approx(0.2, abs=0.001)
    assert time_increment(node) == NO_WAIT

    for peer in peers:
        peer.paused_until = network.now
    network.run(10)
    time_increment(node)
    assert 3 in [peer.count() for peer in peers]


def test_a_missed_copy_does_not_make_a_reset_skip_the_peers(network, disks, trio):
    """Otherwise a second reset, at one of those peers, could lose to the first."""
    node, *peers = trio
    freeze(peers)
    time_increment(node)

    began_at = network.now
    node.request("POST /reset/b?to=50")
    assert network.now - began_at == pytest.approx(SLOW_AFTER_S, abs=0.001)


def test_a_very_short_timeout_does_not_cost_other_writes_their_copy(disks, trio):
    time_increment(trio[0], "durable=true&timeout=0.0001")
    time_increment(trio[0])
    assert 2 in (trio[1].count(), trio[2].count())


@pytest.mark.parametrize("query", ["durable=true&acks=1", "durable=false", ""])
def test_only_a_durable_write_without_acks_waits(disks, trio, query):
    freeze(trio[1:])
    assert time_increment(trio[0], query) == NO_WAIT


@pytest.mark.parametrize("is_joining", [True, False])
def test_a_peer_that_joins_or_stops_is_not_awaited(disks, trio, is_joining):
    freeze(trio[1:])
    peers = trio[0].peers
    for peer in peers.active():
        if is_joining:
            peers.update_sync(peer.id, was_fetched=False)
        else:
            peers.update(peer.id, lambda latest: replace(latest, is_stopping=True))
    assert time_increment(trio[0]) == NO_WAIT


def test_a_peer_whose_syncs_fail_is_not_awaited(network, disks, trio):
    for node in trio:
        fail_syncs(node)
    trio[0].increment()
    network.run(10)
    assert time_increment(trio[0]) == NO_WAIT
