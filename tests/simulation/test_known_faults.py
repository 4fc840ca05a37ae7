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
