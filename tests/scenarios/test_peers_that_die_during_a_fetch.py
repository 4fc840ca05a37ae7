"""Scenarios in which a peer is declared dead while a node is waiting to fetch its writes.

Fresh reads, garbage collection and claims of the mutex token all wait in barriers.fetch_from().
Only a read with fresh=active may go on without such a peer, which may be alive behind a partition.

Time is virtual, and conftest.py describes the fixtures.
"""

import pytest

from counter.node import barriers, cleanup
from tests.scenarios.broken_syncs import both_ways, intercept_syncs
from tests.scenarios.sales import UNTIL_DEAD_S, sell
from tests.simulation.network import NEVER

LONG_TIMEOUT_S = 20


def read(node, fresh):
    return node.request(f"GET /count/a?fresh={fresh}&timeout={LONG_TIMEOUT_S}")


def cut_off_at_next_fetch(network, monkeypatch, peer):
    """Partition a peer just as the next fetch begins, when its caller has found all peers up."""
    fetch_from = barriers.fetch_from

    def cut_off_and_fetch(*arguments, **options):
        network.partition([peer.address])
        return fetch_from(*arguments, **options)

    monkeypatch.setattr(barriers, "fetch_from", cut_off_and_fetch)


# Reads


@pytest.mark.parametrize("is_frozen", [False, True])
def test_fresh_active_goes_on_once_the_peer_is_dead(network, trio, is_frozen):
    reader, writer, lost = trio
    writer.increment()
    if is_frozen:
        lost.paused_until = NEVER
    else:
        network.kill(lost.address)

    began_at = network.now
    reply = read(reader, "active")
    assert (reply.status, reply.body.get("count"), reply.body.get("nodes")) == (200, 1, 2)
    assert not reader.peers.get(lost.id).is_active
    assert network.now - began_at < UNTIL_DEAD_S


def test_fresh_active_waits_for_a_peer_that_is_only_slow(network, trio):
    reader, _, slow = trio
    slow.paused_until = network.now + network.config.peer_timeout / 2
    slow.increment()
    body = read(reader, "active").body
    assert (body["count"], body["nodes"]) == (1, 3)


def test_fresh_active_waits_for_a_peer_that_another_node_can_reach(network, trio):
    reader, _, hidden = trio
    network.cut_links |= both_ways(reader.address, hidden.address)
    reply = read(reader, "active")
    assert (reply.problem, hidden.address in reply.body["detail"]) == ("peers-late", True)


def test_fresh_active_counts_a_peer_that_died_after_it_had_responded(network, trio):
    reader, dying, slow = trio
    failing = intercept_syncs(trio)
    failing.update(both_ways(reader, slow))
    network.spawn(reader, lambda: network.kill(dying.address), delay_s=1)
    network.spawn(reader, failing.clear, delay_s=1 + UNTIL_DEAD_S)
    assert read(reader, "active").body["nodes"] == 3
    assert not reader.peers.get(dying.id).is_active


def test_fresh_true_does_not_go_on_without_the_peer(network, trio):
    reader, _, lost = trio
    network.partition([lost.address])
    lost.increment()
    reply = read(reader, "true")
    assert reply.status == 504
    assert (reply.problem, lost.address in reply.body["detail"]) == ("peers-late", True)


def test_the_error_for_late_peers_has_advice_that_needs_no_command(network, trio):
    network.kill("h3:1")
    assert read(trio[0], "true").body["detail"] == (
        "1 of 2 peers did not respond in time: h3:1; GET /peers shows their state;"
        " retry, or check them with `counter status`"
    )


# Garbage collection and claims


def test_garbage_is_not_collected_without_the_peer(network, trio, monkeypatch):
    """The peer has acknowledged the deletion, but may hold a write that raced with it."""
    monkeypatch.setattr(cleanup, "SYNC_TIMEOUT_S", LONG_TIMEOUT_S)
    node, _, lost = trio
    node.increment()
    cut_off_at_next_fetch(network, monkeypatch, lost)
    node.request("DELETE /count/a?acks=3")
    garbage_rows = node.store.usage().garbage_rows

    network.run(2 * LONG_TIMEOUT_S)
    assert not node.peers.get(lost.id).is_active
    assert node.store.usage().garbage_rows == garbage_rows > 0


def test_a_claim_does_not_finish_without_the_peer(network, trio, monkeypatch):
    """The peer has a sale that the claimant lacks, so the claimant would sell that seat again."""
    claimant, _, lost = trio
    fetch_from = barriers.fetch_from

    def fetch_patiently(cluster, replicator, peers, _timeout_s, **options):
        """Outlast --peer-timeout, as a claim does if the peer's silence has begun earlier."""
        lost.increment()
        return fetch_from(cluster, replicator, peers, LONG_TIMEOUT_S, **options)

    monkeypatch.setattr(barriers, "fetch_from", fetch_patiently)
    cut_off_at_next_fetch(network, monkeypatch, lost)
    assert sell(claimant, seats=1, timeout_s=LONG_TIMEOUT_S).status == 504

    network.run(LONG_TIMEOUT_S)
    assert not claimant.app.cluster.mutex.is_held
