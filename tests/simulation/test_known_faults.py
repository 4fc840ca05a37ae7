"""Faults that the server still has, each reduced to a scenario.

Where the schedules steer around one, a comment names its test. Remove that along with the fault.
"""

import pytest

from tests.simulation.network import EPOCH_S

pytestmark = [
    pytest.mark.usefixtures("short_lifetimes"),
    pytest.mark.xfail(strict=True, raises=AssertionError),
]

FIRST_MINUTE = f"GET /count/visits@1m?at={EPOCH_S:.0f}"


def test_a_deleted_window_stays_an_error_when_the_clock_goes_back(network, trio):
    trio[0].increment("visits@1m", 7)
    network.run(5 * 60)
    network.partition(["h1:1"])
    network.clock_errors["h1:1"] = -5 * 60
    assert trio[0].request(FIRST_MINUTE).body.get("count") != 0


def test_deleting_a_counter_whose_windows_have_expired_erases_its_name(network, disks, trio):
    trio[0].increment("visits@1m")
    network.run(5 * 60)
    trio[0].request("DELETE /count/visits@1m")
    network.run(5 * 60)
    assert not any(node.has_trace_of("visits@1m") for node in trio)


def test_a_member_can_return_from_its_data_file_with_a_longer_keep(network, disks, trio):
    trio[2].increment("visits@1m", 7)
    network.run(3)
    network.kill("h3:1")
    network.run(5 * 60)
    network.start("h3:1", ["h1:1"], file=trio[2].release_file(), keep=["@1m=60"])
    network.wait_until(network.is_healthy, timeout_s=60)


def test_a_retry_across_a_partition_counts_once_although_a_clock_was_fast(network, trio):
    network.clock_errors["h1:1"] = 3600
    network.run(3)
    network.partition(["h1:1"])
    network.clock_errors.clear()
    network.run(10)
    for node in trio[:2]:
        node.request("POST /increment/a", key="order-1")
    network.run(5 * 60)
    network.heal()
    network.wait_until(network.is_healthy)
    assert [node.count() for node in trio] == [1, 1, 1]


def test_a_node_with_a_short_keep_rejoins_after_booting_alone_with_a_fast_clock(network, disks):
    network.start("h1:1", keep=["@1m=60"]).increment("visits@1m", 7)
    network.start("h2:1", ["h1:1"])
    short = network.start("h3:1", ["h1:1"])
    network.run(5 * 60)
    network.shut_down("h3:1")
    network.partition(["h3:1"])
    network.clock_errors["h3:1"] = 8 * 86_400
    network.start("h3:1", ["h1:1"], file=short.release_file())
    network.run(60)
    network.clock_errors.clear()
    network.heal()
    network.wait_until(network.is_healthy, timeout_s=60)


def test_a_deletion_reaches_windows_that_are_held_for_a_slow_clock(network, disks):
    holder = network.start("h1:1")
    network.clock_errors["h2:1"] = -86_400
    network.start("h2:1", ["h1:1"])
    network.run(3)
    network.shut_down("h2:1")
    newcomer = network.start("h3:1", ["h1:1"])  # which never learns of that clock
    holder.increment("visits@1m")
    network.run(5 * 60)
    newcomer.request("DELETE /count/visits@1m")
    network.run(5 * 60)
    assert holder.store.usage().counters == 0
