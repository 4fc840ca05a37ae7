"""Pushes are rate-limited, but that delays neither an occasional write nor a request that waits.

A node pays for each routine push from a token bucket; see counter/cluster/pacing.py. These tests
check the three consequences: a quiet node pushes at once, a busy node stays within SYNCS_PER_S with
a bounded lag, and ?acks, ?fresh, ?after and shutdown bypass the bucket.
"""

import pytest

from counter.cluster import pacing
from counter.cluster.protocol import SYNC
from tests.scenarios.broken_syncs import both_ways, intercept_syncs
from tests.simulation.network import NEVER

AT_ONCE_S = 0.02  # a few messages, and less than the pause between two paced syncs


def start_cluster(network, size):
    """Start `size` nodes on a fast network, and clear the log of calls once they have joined."""
    network.delay_s = 0.002
    network.encoded_fraction = 0
    nodes = [network.start(f"h{number}:1", ["h0:1"]) for number in range(size)]
    network.wait_until(network.is_healthy)
    network.calls.clear()
    return nodes


def count_syncs(network):
    return sum(call.path == SYNC for call in network.calls)


@pytest.mark.parametrize("size", [3, 12])
def test_a_short_burst_reaches_all_peers_at_once(network, size):
    nodes = start_cluster(network, size)
    for _ in range(5):
        nodes[0].increment()
        network.run(AT_ONCE_S)
        assert network.counts_agree()


def test_occasional_writes_at_many_nodes_reach_all_peers_at_once(network):
    for node in start_cluster(network, 24):
        node.increment()
        network.run(AT_ONCE_S)
        assert network.counts_agree()
        network.run(0.5)


@pytest.mark.parametrize(
    "size, writers, max_lag_s",
    [
        (3, 1, 0.1),
        (3, 3, 0.1),
        (24, 1, 1),
        (24, 24, 1),
    ],
)
def test_steady_traffic_has_a_bounded_cost_and_lag(network, size, writers, max_lag_s):
    """Make 100 writes a second for five seconds, and count the syncs of the last two seconds."""
    nodes = start_cluster(network, size)
    pending = {}  # the time of each write that some node still lacks, by id
    for number in range(500):
        if number == 300:  # From here on, the initial burst allowance is used up.
            network.calls.clear()
        pending[network.rng.choice(nodes[:writers]).increment(f"c{number}")] = network.now
        network.run(0.01)
        vectors = [node.store.vector() for node in nodes]
        pending = {id: at for id, at in pending.items() if not all(map(id.is_in, vectors))}
        assert all(network.now - at <= max_lag_s for at in pending.values())

    syncs_per_node_and_second = count_syncs(network) / size / 2
    assert syncs_per_node_and_second <= pacing.SYNCS_PER_S + 1
    assert network.rows_sent <= 2 * 500 * (size - 1)


def test_a_peer_is_in_sync_under_steady_traffic_unless_it_stays_behind(network):
    writer, peer = start_cluster(network, 2)
    failing = intercept_syncs([writer, peer])

    def watch_traffic(seconds):
        """Return whether the peer is in sync just after each of 50 writes a second."""
        states = []
        for _ in range(50 * seconds):
            writer.increment()
            states.append(writer.peers.get(peer.id).is_in_sync)
            network.run(0.02)
        return states

    assert all(watch_traffic(5))
    failing |= both_ways(writer, peer)
    assert not watch_traffic(5)[-1]
    failing.clear()
    assert watch_traffic(5)[-1]


def test_a_request_that_changes_nothing_causes_no_push(network):
    first, second, _ = start_cluster(network, 3)
    first.request("POST /increment", key="order-1")
    network.run(AT_ONCE_S)
    network.calls.clear()
    assert second.request("POST /increment", key="order-1").headers["Idempotent-Replayed"]
    assert second.request("POST /increment?amount=0&max=5").status == 200
    assert second.request("POST /increment?max=1").status == 409
    network.run(AT_ONCE_S)
    assert count_syncs(network) == 0


@pytest.fixture
def exhausted(network, monkeypatch):
    """Return three nodes whose token buckets allow no background sync for an hour."""
    nodes = start_cluster(network, 3)
    monkeypatch.setattr(pacing.TokenBucket, "take", lambda *_, **__: 3600)
    return nodes


@pytest.mark.parametrize("query", ["fresh=true", "after={id}"])
def test_a_read_that_waits_is_not_paced(exhausted, query):
    query = query.format(id=exhausted[0].increment())
    assert exhausted[1].request(f"GET /count/a?{query}").body["count"] == 1


@pytest.mark.parametrize("hung", [1, 2])
def test_acks_are_not_paced_even_if_a_peer_hangs(exhausted, hung):
    exhausted[hung].paused_until = NEVER
    assert exhausted[0].request("POST /increment?acks=2").body["acks"] == 2


def test_draining_is_not_paced(network, exhausted):
    exhausted[0].increment()
    network.shut_down(exhausted[0].address)
    assert [node.count() for node in exhausted[1:]] == [1, 1]
