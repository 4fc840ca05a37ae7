"""Scenarios in which resets and deletions race with increments, each other and garbage collection.

A reset or a deletion erases exactly the increments that its node has seen. If a count is 5, and one
node deletes the counter while another adds 2, all nodes must end up with 2. The deletion is stored
as an amount to subtract, so garbage collection must not remove it while a peer may still send the
subtotal of 7. See counter/crdt/resets.py.
"""

import itertools

import pytest

from counter.cluster import messages
from counter.cluster.protocol import SYNC
from counter.cluster.sync_state import SLOW_AFTER_S
from counter.errors import PeerError
from counter.node.cleanup import CLEANUP_INTERVAL_S
from tests.helpers import list_rows, send
from tests.scenarios.broken_syncs import both_ways, intercept_syncs
from tests.simulation.network import EPOCH_S, NEVER


def count_when_healthy(network, name="a"):
    """Wait until the nodes have converged, and return the set of their counts."""
    network.wait_until(network.is_healthy, timeout_s=30)
    return {node.count(name) for node in network.alive()}


def wait_until_all_rows_are_gone(network):
    nodes = network.alive()
    network.wait_until(
        lambda: not any(list_rows(node.store.delta({})) for node in nodes), 60, step_s=1
    )


def test_a_deletion_leaves_the_value_of_a_concurrent_reset(network, trio):
    """h2 deletes its own reset to 200. It has not seen h1's reset to 100, which must survive."""
    network.encoded_fraction = 0  # so that a mutation shows in the counts, and not in the format
    network.partition(["h1:1"])
    trio[0].request("POST /reset/a?to=100")
    for request in "POST /increment/b", "POST /reset/a?to=200", "DELETE /count/a":
        trio[1].request(request)
    network.heal()
    assert count_when_healthy(network) == {100}


def test_a_reset_of_a_unique_counter_leaves_the_members_that_it_has_not_seen(network, trio):
    name = "users@1d:unique"
    network.encoded_fraction = 0
    trio[0].request(f"POST /increment/{name}?member=alice")
    assert count_when_healthy(network, name) == {1}

    # The reset erases alice, who is then added again. It has not seen bob.
    network.partition(["h1:1"])
    trio[0].request(f"POST /increment/{name}?member=bob")
    trio[1].request(f"POST /reset/{name}")
    trio[1].request(f"POST /increment/{name}?member=alice")
    network.heal()
    assert count_when_healthy(network, name) == {2}


def test_a_delayed_message_does_not_bring_back_a_deleted_counter(network, trio):
    """No row records the deletion any more. Only the version vector shows that the write is old."""
    sender, receiver, _ = trio
    sender.increment()
    delayed = messages.new_sync(sender.app.cluster, sender.store, receiver.peers.own, since={})
    sender.request("DELETE /count/a")
    wait_until_all_rows_are_gone(network)
    receiver.handle_peer(SYNC, delayed)
    assert receiver.count() == 0


def test_resetting_each_window_in_turn_leaves_no_rows(network, trio):
    """After a reset, a writer must begin a new subtotal, so that the old one can be collected.

    If the last increment went into the old subtotal, its first window would come back as 0.
    """
    node, first, second = trio[0], f"at={EPOCH_S:.0f}", f"at={EPOCH_S + 60:.0f}"
    network.run(60)
    node.request(f"POST /increment/visits@1m?{first}")
    node.request(f"POST /increment/visits@1m?{second}")
    node.request(f"POST /reset/visits@1m?{first}")
    node.request(f"POST /increment/visits@1m?{second}")
    node.request(f"POST /reset/visits@1m?{second}")
    wait_until_all_rows_are_gone(network)


def test_garbage_collection_waits_for_an_increment_that_raced_the_deletion(network):
    """The writer has the deletion, but that is not enough: the collector also needs its writes."""
    writer, collector = network.start("h1:1"), network.start("h2:1", ["h1:1"])
    writer.increment(amount=5)
    network.wait_until(network.is_healthy)
    handlers = {node: node.handlers[SYNC] for node in (writer, collector)}

    def fail(_request):
        raise PeerError("timed out")

    # The writer receives the collector's rows, but none of its own get through.
    writer.handlers[SYNC] = lambda request: fail(handlers[writer](request))
    collector.handlers[SYNC] = fail
    writer.increment(amount=2)
    collector.request("DELETE /count/a")
    network.run(4 * CLEANUP_INTERVAL_S)

    for node, handler in handlers.items():
        node.handlers[SYNC] = handler
    assert count_when_healthy(network) == {2}


def test_garbage_collection_waits_for_the_writes_of_a_peer_that_leaves_meanwhile(network):
    """The increment moves to a peer that the collector has already synced with in this round."""
    nodes = [network.start(f"h{number}:1", ["h1:1"], drain_timeout=1) for number in (1, 2, 3)]
    writer, collector, successor = nodes
    failing_syncs = intercept_syncs(nodes)
    writer.increment(amount=5)
    network.run(3)

    # An increment races the deletion, and cannot leave the writer.
    failing_syncs |= both_ways(writer, collector) | both_ways(writer, successor)
    writer.increment(amount=2)
    collector.request("DELETE /count/a")
    network.run_until(CLEANUP_INTERVAL_S + 0.5)  # the collector now waits only for the writer

    # The writer hands its rows to the successor, which can no longer sync with the collector.
    failing_syncs |= both_ways(collector, successor)
    send(writer.store, successor.store)
    network.shut_down(writer.address)
    network.run(CLEANUP_INTERVAL_S)

    failing_syncs.clear()
    assert count_when_healthy(network) == {2}


def test_a_retried_reset_runs_again_only_at_a_node_that_has_not_heard_of_it(network, trio):
    """h2 recognizes the retry, so its 1 survives. h3 resets again, which erases its own 20."""
    first, connected, cut_off = trio
    network.partition([cut_off.address])
    first.request("POST /reset/a?to=100&acks=2", key="reset-1")
    for node, amount in (connected, 1), (cut_off, 20):
        node.increment(amount=amount)
        node.request("POST /reset/a?to=100", key="reset-1")
    network.heal()
    assert count_when_healthy(network) == {101}


# The order of two resets


def time_request(network, node, request_line, body=None):
    """Return how many virtual seconds a successful request takes, to the millisecond."""
    began_at = network.now
    assert node.request(request_line, body).status == 200
    return round(network.now - began_at, 3)


def delay_requests_to(network, node, delay_s):
    """Make a node answer its peers late. Return a function that ends the delay."""
    handlers = node.handlers.copy()
    for path, handle in handlers.items():

        def handle_late(request, handle=handle):
            network.sleep(delay_s)
            return handle(request)

        node.handlers[path] = handle_late
    return lambda: node.handlers.update(handlers)


@pytest.mark.parametrize("to", [0, 7])
@pytest.mark.parametrize("options", ["", "&acks=2", "&durable=true", "&strict=true"])
def test_the_later_of_two_resets_at_different_nodes_wins(network, disks, trio, to, options):
    for first, second in itertools.permutations(trio, 2):
        first.request(f"POST /reset/a?to=50{options}")
        second.request(f"POST /reset/a?to={to}")
        assert count_when_healthy(network) == {to}


def test_the_later_of_two_batches_with_mode_set_wins(network, trio):
    trio[0].request("POST /increments?mode=set", {"a": 50})
    trio[1].request("POST /increments?mode=set", {"a": 7})
    assert count_when_healthy(network) == {7}


def test_a_member_that_is_added_again_after_a_reset_is_counted(network, trio):
    name = "users@1d:unique"
    trio[0].request(f"POST /increment/{name}?member=alice&acks=3")
    trio[0].request(f"POST /reset/{name}")
    trio[1].request(f"POST /increment/{name}?member=alice")
    assert count_when_healthy(network, name) == {1}


@pytest.mark.parametrize(
    "request_line, body",
    [
        ("POST /reset/a?acks=1", None),
        ("POST /increments?mode=set&acks=1", {"a": 1}),
        ("POST /increments?mode=set&dry_run=true", {"a": 1}),
        ("POST /increments", {"a": 1}),
        ("DELETE /count/a", None),
    ],
)
def test_other_writes_wait_for_no_peer(network, trio, request_line, body):
    assert time_request(network, trio[0], request_line, body) == 0


@pytest.mark.parametrize("query", ["", f"?timeout={SLOW_AFTER_S}"])
def test_only_the_first_reset_waits_for_a_frozen_peer(network, trio, query):
    trio[2].paused_until = NEVER
    assert time_request(network, trio[0], f"POST /reset/a{query}") == SLOW_AFTER_S
    assert time_request(network, trio[0], "POST /reset/a?to=50") < SLOW_AFTER_S
    assert trio[1].count() == 50


def test_resets_wait_for_a_slow_peer_again_once_it_is_quick(network, trio):
    end_delay = delay_requests_to(network, trio[2], 0.3)
    trio[0].request("POST /reset/a")
    for _ in range(5):
        network.run(1)
        assert time_request(network, trio[0], "POST /reset/a?to=1") < SLOW_AFTER_S

    end_delay()
    network.run(2)
    trio[0].request("POST /reset/a?to=50")
    assert trio[2].count() == 50


@pytest.mark.parametrize("timeout_s", [0, 0.05, 0.25])
def test_the_wait_of_a_reset_counts_toward_its_timeout(network, trio, timeout_s):
    trio[2].paused_until = NEVER
    began_at = network.now
    assert trio[0].request(f"POST /reset/a?acks=3&timeout={timeout_s}").status == 202
    assert round(network.now - began_at, 3) == timeout_s


def test_a_reset_with_a_short_timeout_does_not_make_later_ones_skip_a_peer(network, trio):
    assert time_request(network, trio[0], "POST /reset/a?timeout=0") == 0
    trio[0].request("POST /reset/a?to=50")
    assert [node.count() for node in trio] == [50, 50, 50]
