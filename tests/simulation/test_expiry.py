"""An idempotency record outlives every duplicate that it could reveal."""

from dataclasses import replace

from counter.crdt.identifiers import Key
from counter.rpc.messages import SyncStatus
from tests.helpers import send_changes

TTL_S = 60
KEY = Key("key", TTL_S)


def test_a_record_is_kept_until_the_node_has_what_its_peer_had_when_it_acked(network):
    network.config = replace(network.config, peer_timeout=10 * TTL_S)
    node, peer = network.start("h1:1"), network.start("h2:1", ["h1:1"])
    network.run(3)
    network.partition(["h1:1"])
    for each in (node, peer):
        each.store.increment("a", 1, each.now(), KEY)
    send_changes(node.store, peer.store)
    node.sync.record_status(peer.id, SyncStatus(peer.store.vector()))
    network.run(3 * TTL_S)

    # The peer's duplicate arrives without its cancellation, so the node must detect it itself.
    for page in peer.store.snapshot({peer.store.ownership.replica: 0}):
        node.store.merge(page)
    assert node.store.value("a", node.now()) == 1


def test_records_expire_although_the_peers_are_always_a_little_ahead(network, trio):
    trio[0].store.increment("a", 1, trio[0].now(), KEY)
    for _ in range(3 * TTL_S):
        for node in trio:
            node.store.increment("unpushed", 1, node.now())
        network.run(1)
    assert [node.store.sizes()["idempotency_keys"] for node in trio] == [0, 0, 0]


def test_keys_stay_within_the_limit_at_a_node_that_doubts_its_clock(network):
    network.config = replace(network.config, max_idempotency_keys=10)
    writer, doubter = network.start("h1:1"), network.start("h2:1", ["h1:1"])
    network.run(3)
    network.clock_errors["h2:1"] = -86_400
    for number in range(20):
        writer.store.increment("a", 1, writer.now(), Key(f"key-{number}", TTL_S))
        network.run(10)
    assert not doubter.knows_time
    assert 6 <= doubter.store.sizes()["idempotency_keys"] <= 10
