"""A node keeps an expired idempotency key for as long as a duplicate request may still turn up.

If a request and its retry reach two nodes that cannot sync, both count it. They later find the
duplicate by its idempotency key, and undo it. So a node normally keeps an expired key until it has
synced with every peer. The exception is a node at its key limit, which evicts expired keys anyway.

Keys expire after a minute here. Time is virtual, and conftest.py describes the fixtures.
"""

from dataclasses import replace

import pytest

from counter.cluster import messages, protocol
from tests.scenarios.broken_syncs import both_ways, intercept_syncs
from tests.scenarios.expiry import (
    DAY_S,
    EVICTED_WITHIN_S,
    HOUR_S,
    JUST_EXPIRED_S,
    REMOVED_WITHIN_S,
    TOLERATED_SKEW_S,
    TTL_S,
    restart,
    start_node_that_is_behind,
)
from tests.simulation.network import CONVERGE_S

pytestmark = pytest.mark.usefixtures("short_lifetimes")


def count_keys(network):
    """Return how many idempotency keys each running node has."""
    return [node.store.usage().idempotency_keys for node in network.alive()]


# Partitions, and peers that come and go


def test_a_retry_across_a_partition_counts_once_although_its_key_has_expired(network, trio):
    """Both sides count the request, and need its key to find the duplicate after the partition."""
    network.partition(["h1:1"])
    for node in trio[:2]:
        assert node.request("POST /increment/a", key="order-1").body["count"] == 1
    network.run(5 * TTL_S)
    network.heal()
    network.wait_until(network.is_healthy)
    assert [node.count() for node in trio] == [1, 1, 1]
    network.wait_until(lambda: count_keys(network) == [0, 0, 0], REMOVED_WITHIN_S, step_s=1)


def test_a_node_keeps_expired_keys_until_it_has_reached_its_seeds(network, trio):
    """The restarted node knows no peers, but must not conclude that it is standalone."""
    network.partition(["h3:1"])
    network.kill("h3:1")
    restarted = network.start("h3:1", ["h1:1"])
    network.wait_until(restarted.has_joined, timeout_s=60)

    # Both sides count the same request, and stay apart until its key has expired.
    for node in restarted, trio[0]:
        node.request("POST /increment/a", key="order-1")
    network.run(3 * TTL_S)
    network.heal()
    network.wait_until(network.is_healthy, timeout_s=60)
    assert [node.count() for node in network.alive()] == [1, 1, 1]


def test_a_retry_counts_once_if_its_duplicate_arrives_through_a_third_node(network):
    """A node must keep an expired key after a peer leaves, until it has that peer's writes."""
    node, leaver = network.start("h1:1"), network.start("h2:1", ["h1:1"])
    network.run(CONVERGE_S)
    network.partition(["h1:1"])
    for each in node, leaver:
        each.request("POST /increment/a", key="order-1")
    network.run(3 * TTL_S)

    # The leaver hands its writes to a third node. `node` hears from that node's heartbeats that the
    # leaver is gone, but cannot fetch the duplicate yet.
    successor = network.start("h3:1", ["h1:1", "h2:1"])
    failing = intercept_syncs([node, leaver, successor])
    failing |= both_ways(node, successor)
    network.run(5)
    network.shut_down(leaver.address)
    network.run(8)

    failing.clear()
    network.wait_until(network.is_healthy, timeout_s=60)
    assert [node.count(), successor.count()] == [1, 1]


def test_keys_expire_under_continuous_writes(network, trio):
    """The writes never stop, so expiry must not wait for the cluster to become idle."""
    network.delay_s = 0.1
    trio[0].request("POST /increment/a", key="order-1")
    for _ in range(4 * (TTL_S + REMOVED_WITHIN_S)):
        for node in trio:
            node.increment()
        network.run(0.25)
    assert count_keys(network) == [0, 0, 0]


# Wrong clocks


def test_a_retry_across_a_partition_counts_once_although_a_clock_was_fast(network, trio):
    """h2 and h3 last saw h1's clock an hour ahead, but must keep the key until h1 is back."""
    network.clock_errors["h1:1"] = HOUR_S
    network.run(CONVERGE_S)
    network.partition(["h1:1"])
    network.clock_errors.clear()
    network.run(10)

    for node in trio[:2]:
        node.request("POST /increment/a", key="order-1")
    network.run(5 * 60)
    network.heal()
    network.wait_until(network.is_healthy)
    assert [node.count() for node in trio] == [1, 1, 1]


def test_a_replayed_heartbeat_from_a_fast_clock_expires_no_key(network, trio):
    """A delayed heartbeat says nothing about its sender's current time."""
    network.clock_errors["h1:1"] = HOUR_S
    old = messages.new_heartbeat(trio[0].app.cluster, trio[0].store, "h2:1")
    network.clock_errors.clear()
    network.run(5)

    # Both sides of a partition count the same request, and its key expires.
    network.partition(["h1:1"])
    for node in trio[:2]:
        node.request("POST /increment/a", key="order-1")
    network.run(3 * TTL_S)

    # The heartbeat from the time when h1's clock was an hour fast now arrives.
    for node in trio[1:]:
        node.handle_peer(protocol.HEARTBEAT, old)
    network.run(10)
    network.heal()
    network.wait_until(network.is_healthy)
    assert [node.count() for node in trio] == [1, 1, 1]


def test_a_new_node_with_a_slow_clock_recognizes_a_key_that_has_just_expired(network):
    """The key has expired by h1's clock but not by h2's, so h1 must wait before dropping it."""
    network.start("h1:1").request("POST /increment", key="order-1")
    network.run(TTL_S + JUST_EXPIRED_S)
    retry = start_node_that_is_behind(network).request("POST /increment", key="order-1")
    assert retry.body["count"] == 1


# At the key limit


def test_a_dead_peer_does_not_make_the_others_run_out_of_keys(network):
    """Expired keys normally stay until every peer has synced, but a full node drops them anyway."""
    network.config = replace(network.config, max_idempotency_keys=20)
    node = network.start("h1:1")
    network.start("h2:1", ["h1:1"])
    network.run(CONVERGE_S)
    network.kill("h2:1")
    for number in range(40):
        assert node.request("POST /increment", key=f"order-{number}").status == 200
        network.run(10)


def test_keys_stay_within_the_limit_although_one_clock_is_a_day_behind(network):
    """A full node must go by the median clock. By the slowest clock, no key has expired yet."""
    network.config = replace(network.config, max_idempotency_keys=20)
    writer, *_ = [network.start(f"h{number}:1", ["h1:1"]) for number in (1, 2, 3)]
    network.run(CONVERGE_S)
    network.clock_errors["h3:1"] = -DAY_S
    for number in range(40):
        assert writer.request("POST /increment", key=f"order-{number}").status == 200
        network.run(10)
    assert max(count_keys(network)) <= 20


def test_a_clock_jump_does_not_evict_live_keys_at_the_key_limit(network):
    """At the limit, a node evicts expired keys. By the wrong clock, order-1 looks expired."""
    network.config = replace(network.config, max_idempotency_keys=1)
    node = network.start("h1:1")
    network.wait_until(node.has_joined)
    node.request("POST /increment/a", key="order-1")
    network.clock_errors["h1:1"] = DAY_S
    node.request("POST /increment/b", key="order-2")
    network.clock_errors.clear()
    assert node.request("POST /increment/a", key="order-1").body["count"] == 1


def test_a_fast_clock_at_startup_does_not_evict_live_keys_at_the_key_limit(network, disks):
    network.config = replace(network.config, max_idempotency_keys=1)
    node = network.start("h1:1")
    node.request("POST /increment/a", key="order-1")
    network.clock_errors["h1:1"] = DAY_S
    node = restart(network, node, ["gone:1"])  # The seed never responds, so the node is joining.
    node.request("POST /increment/b", key="order-2")
    network.clock_errors.clear()
    assert node.request("POST /increment/a", key="order-1").body["count"] == 1


def test_a_new_node_with_a_slow_clock_rejects_a_retry_older_than_the_ttl(network):
    """The key is gone, so the retry would count twice. By the slow clock it is still in time."""
    network.config = replace(network.config, max_idempotency_keys=1)
    first, _ = (network.start(address, ["h1:1"]) for address in ("h1:1", "h2:1"))
    request, replies = ("POST /increment", None, "order-1", network.true_time()), []

    def send(node):
        network.spawn(node, lambda: replies.append(node.handle(*request)))

    # The cluster is at its key limit, so it drops the key soon after the TTL.
    send(first)
    network.run(TTL_S + EVICTED_WITHIN_S)

    network.clock_errors["h3:1"] = -TOLERATED_SKEW_S
    node = network.start("h3:1", ["h1:1"])
    network.run(6)
    send(node)
    network.run(1)
    assert [reply.status for reply in replies] == [200, 400]


def test_the_fast_clocks_of_crashed_nodes_do_not_make_a_full_node_drop_live_keys(network):
    """A full node expires keys by the median clock, which must leave out unreachable nodes.

    One machine with a fast clock keeps crashing and returning at a new address. It is then listed
    three times, and would outvote the two correct clocks.
    """
    network.config = replace(network.config, max_idempotency_keys=1, idempotency_window=HOUR_S)
    node, _ = (network.start(address, ["h1:1"]) for address in ("h1:1", "h2:1"))
    for address in "h3:1", "h4:1", "h5:1":
        network.clock_errors[address] = DAY_S
        network.start(address, ["h1:1"])
        network.run(20)
        network.kill(address)

    for _ in range(2):
        assert node.request("POST /increment/a", key="order-1").body["count"] == 1
        network.run(10)
