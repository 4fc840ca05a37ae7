"""Scenarios in which a deletion must last, despite a partition, an old file or a late message.

A deletion is stored as rows that cancel what its node had seen of the counter. Garbage collection
later removes those rows too, so that the name disappears. If it did so too early, a peer's copy of
the counter could count again. test_resets.py has more such races.

Time is virtual, and conftest.py describes the fixtures.
"""

import contextlib

import pytest

from counter.cluster import messages, protocol
from counter.errors import Rejected
from tests.scenarios.expiry import (
    DAY_S,
    UNTIL_WINDOW_DELETED_S,
    count_rows,
)
from tests.simulation.network import CONVERGE_S

pytestmark = pytest.mark.usefixtures("short_lifetimes")


# The count does not come back


def test_a_deletion_during_a_partition_erases_only_what_its_node_had_seen(network, trio):
    """h2 has seen the 5 but not the 2, and must remember the deletion until h1 is back."""
    trio[0].increment(amount=5)
    network.wait_until(network.counts_agree)
    network.partition(["h1:1"])
    trio[1].request("DELETE /count/a")
    trio[0].increment(amount=2)
    network.run(120)
    network.heal()
    network.wait_until(network.is_healthy)
    assert [node.count() for node in trio] == [2, 2, 2]


def test_an_old_data_file_does_not_bring_back_a_deleted_counter(network, disks, trio):
    """The file still has the counter, and the cluster no longer has any record of the deletion."""
    trio[0].increment()
    network.run(CONVERGE_S)
    old_file = trio[0].back_up()
    trio[1].request("DELETE /count/a")
    network.wait_until(lambda: count_rows(network) == [0, 0, 0], timeout_s=60, step_s=1)
    network.kill("h1:1")
    network.start("h1:1", ["h2:1"], file=old_file)
    network.wait_until(network.is_healthy)
    assert [node.count() for node in network.alive()] == [0, 0, 0]


@pytest.mark.parametrize("seed", ["h1:1", "unresolved:1"])
def test_a_deletion_at_a_restored_node_survives_a_partition(network, disks, trio, seed):
    """h3 starts from a backup and knows no peers, but it has a seed and so is not standalone.

    If it discarded the record of the deletion, h1's concurrent increment would bring back the 100.
    """
    trio[0].increment(amount=100)
    network.run(CONVERGE_S)

    # h3 restarts from a backup, and gives up waiting for its seed.
    network.partition(["h3:1"])
    network.kill("h3:1")
    network.dns["unresolved:1"] = []
    node = network.start("h3:1", [seed], file=trio[2].back_up())
    network.wait_until(node.has_joined, timeout_s=60)

    node.request("DELETE /count/a")
    trio[0].increment(amount=1)
    network.run(30)
    network.heal()
    network.wait_until(network.is_healthy, timeout_s=60)
    assert [node.count() for node in network.alive()] == [1, 1, 1]


def test_a_late_sync_from_a_replaced_node_does_not_bring_back_a_deleted_counter(network, trio):
    """The sync has a subtotal of 1001, and arrives after the record of the deletion is gone."""
    crashed, node, _ = trio
    crashed.increment(amount=1000)
    network.run(CONVERGE_S)
    crashed.increment()
    late = messages.new_sync(
        crashed.app.cluster, crashed.store, node.peers.own, since=node.store.vector()
    )

    network.kill(crashed.address)
    node.request("DELETE /count/a")
    network.start(crashed.address, ["h2:1"])
    network.run(20)

    with contextlib.suppress(Rejected):
        node.handle_peer(protocol.SYNC, late)
    assert node.count() == 0


# The name disappears


def test_a_deleted_counter_leaves_no_rows_within_a_minute(network, trio):
    for node in trio:
        node.increment()
    network.wait_until(network.counts_agree)
    trio[0].request("DELETE /count/a")
    network.wait_until(lambda: count_rows(network) == [0, 0, 0], timeout_s=60, step_s=1)


def test_deleting_a_counter_that_has_expired_erases_its_name_from_the_files(network, disks):
    node = network.start("h1:1")
    node.increment("secret@1m")
    network.run(UNTIL_WINDOW_DELETED_S)
    node.request("DELETE /count/secret@1m")
    network.run(60)
    assert [path for path in network.folder.iterdir() if b"secret" in path.read_bytes()] == []


def test_deleting_a_counter_whose_windows_have_expired_erases_its_name(network, disks, trio):
    trio[0].increment("visits@1m")
    network.run(5 * 60)
    trio[0].request("DELETE /count/visits@1m")
    network.run(5 * 60)
    assert not any(node.has_trace_of("visits@1m") for node in trio)


def test_a_deletion_also_removes_windows_that_a_peer_has_kept_for_a_slow_clock(network, disks):
    """A node cannot erase rows that it has already expired, so its peers must drop them too."""
    holder = network.start("h1:1")
    network.clock_errors["h2:1"] = -DAY_S
    network.start("h2:1", ["h1:1"])
    network.run(CONVERGE_S)
    network.shut_down("h2:1")

    newcomer = network.start("h3:1", ["h1:1"])  # It never sees h2's slow clock.
    holder.increment("visits@1m")
    network.run(5 * 60)
    newcomer.request("DELETE /count/visits@1m")
    network.run(5 * 60)
    assert holder.store.usage().counters == 0
