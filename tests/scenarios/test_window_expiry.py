"""Old windows are deleted, but only once they have expired by every node's --keep and clock.

Deleting cannot be undone, so one node with a short --keep or a fast clock must not cause it, even
while its peers are restarting. Expiry leaves a *cutoff*, a replicated low-water mark, so that
reading a deleted window is an error instead of 0. See counter/node/cleanup.py.

Most of these tests count visits in the first minute, and later read that window. By default, a node
keeps one past minute here. Time is virtual, and conftest.py describes the fixtures.
"""

import pytest

from tests.scenarios.expiry import (
    DAY_S,
    HOUR_S,
    JUST_EXPIRED_S,
    LONG_KEEP,
    REMOVED_WITHIN_S,
    UNTIL_WINDOW_DELETED_S,
    WINDOW_LIFETIME_S,
    count_rows,
    read_first_minute,
    restart,
    start_node_that_is_behind,
)
from tests.simulation.network import CONVERGE_S, EPOCH_S

pytestmark = pytest.mark.usefixtures("short_lifetimes")


# Expiry makes progress


def test_windows_expire_while_a_member_is_dead(network, trio):
    trio[0].increment("visits@1m")
    network.kill("h3:1")
    network.run(UNTIL_WINDOW_DELETED_S)
    assert trio[0].count("visits@1m", EPOCH_S) == 0


def test_windows_expire_although_a_seed_never_starts(network):
    seeds = ["h1:1", "h2:1", "h3:1"]
    node, _ = [network.start(address, seeds) for address in seeds[:2]]
    node.increment("visits@1m", 7)
    network.run(UNTIL_WINDOW_DELETED_S)
    assert node.count("visits@1m", EPOCH_S) == 0


def test_a_new_node_expires_windows_although_others_have_come_and_gone(network, trio):
    """h7 has never seen the clocks of the nodes that left earlier, and must not wait for them."""
    trio[0].increment("visits@1m", 7)
    for address in "h4:1", "h5:1", "h6:1":
        network.start(address, ["h1:1"])
        network.run(2)
        network.shut_down(address)
    network.shut_down("h3:1")
    node = network.start("h7:1", ["h1:1"])
    network.run(UNTIL_WINDOW_DELETED_S)
    assert node.count("visits@1m", EPOCH_S) == 0


def test_expiry_leaves_no_tombstones_and_only_the_latest_cutoff(network, trio):
    """With tombstones, expiry would look like a deletion, and make nodes vacuum their data files.

    Nodes expire windows independently, so several of them write a cutoff for the same window.
    """
    for node in 2 * trio:
        node.increment("visits@1m")
        network.partition([node.address])
        network.run(60)
        network.heal()
        network.run(20)
    network.run(UNTIL_WINDOW_DELETED_S)
    assert [node.store.delta({}).purged for node in trio] == [{}, {}, {}]
    assert count_rows(network) == [1, 1, 1]


# A short --keep or a wrong clock deletes nothing early


def test_the_longest_retention_in_the_cluster_applies(network):
    """h1 keeps one past minute and h2 keeps five, so neither deletes a window before h2 would."""
    short = network.start("h1:1")
    network.start("h2:1", ["h1:1"], keep=["@1m=5"])
    short.increment("visits@1m")
    network.run(6 * 60)
    assert [node.count("visits@1m", EPOCH_S) for node in network.alive()] == [1, 1]
    network.run(REMOVED_WITHIN_S)
    assert [node.count("visits@1m", EPOCH_S) for node in network.alive()] == [0, 0]


def test_a_short_keep_deletes_nothing_at_the_first_node_of_a_cold_start(network, disks):
    """The whole cluster stops, and h1 restarts with a short --keep before any peer is running."""
    network.min_pause_s = 5
    nodes = [network.start(address, ["h1:1"], keep=["@1m=600"]) for address in ("h1:1", "h2:1")]
    network.wait_until(network.is_healthy, timeout_s=60)
    nodes[0].increment("visits@1m", 7)
    for address in "h2:1", "h1:1":
        network.shut_down(address)
    network.run(2 * HOUR_S)

    first = restart(network, nodes[0])
    network.run(UNTIL_WINDOW_DELETED_S)
    assert first.count("visits@1m", EPOCH_S) == 7


def test_a_short_keep_deletes_nothing_while_the_other_node_restarts(network, disks):
    """h1's long --keep must still apply after h1 has left, because h1 may be restarting."""
    long = network.start("h1:1", keep=LONG_KEEP)
    network.start("h2:1", ["h1:1"])
    long.increment("visits@1m", 7)
    network.run(CONVERGE_S)
    network.shut_down("h1:1")
    network.run(10 * 60)
    restarted = network.start("h1:1", ["h2:1"], keep=LONG_KEEP)
    network.wait_until(network.is_healthy)
    assert read_first_minute(restarted) == 7


def test_a_node_with_a_short_keep_deletes_nothing_before_it_has_joined(network, disks):
    """Until h1 contacts it, h2 looks standalone, and its own --keep would delete the window."""
    network.start("h2:1").alive = False  # so that connections to it fail at once
    long = network.start("h1:1", ["h2:1"], keep=LONG_KEEP)
    long.increment("visits@1m", 7)
    network.run(10 * 60)
    long.request("POST /increment?durable=true")  # which saves the time too

    short = network.start("h2:1", file=long.back_up())  # without seeds, it waits to be found
    network.run(REMOVED_WITHIN_S)
    assert short.count("visits@1m", EPOCH_S) == 7


def test_a_fast_clock_deletes_nothing_at_the_first_node_of_a_cold_start(network, disks):
    """h1's clock is a day fast, and after the restart no peer is running to contradict it."""
    network.clock_errors["h1:1"] = DAY_S
    first = network.start("h1:1", keep=LONG_KEEP)
    others = [network.start(address, ["h1:1"], keep=LONG_KEEP) for address in ("h2:1", "h3:1")]
    others[0].increment("visits@1m", 7)
    network.run(20)

    for node in *others, first:
        network.shut_down(node.address)
    first = restart(network, first, keep=LONG_KEEP)
    network.run(20)
    assert first.count("visits@1m", EPOCH_S) == 7


def test_a_cutoff_from_a_fast_clock_does_not_hide_later_increments(network, disks):
    """h2's clock was 15 minutes fast, so its cutoff also covers the window that h1 writes to."""
    node = network.start("h1:1", keep=LONG_KEEP)
    network.clock_errors["h2:1"] = 900
    standalone = network.start("h2:1")
    standalone.increment("other@1m")
    network.run(UNTIL_WINDOW_DELETED_S)
    network.clock_errors.clear()
    restart(network, standalone, ["h1:1"], keep=LONG_KEEP)
    node.increment("visits@1m", 7)
    network.run(5 * 60)
    assert node.request("GET /count/visits@1m?last=7").body["total"] == 7


def test_a_new_node_with_a_slow_clock_can_read_a_window_that_has_just_expired(network):
    """The window has expired by h1's clock but not by h2's, so h1 must wait before deleting it."""
    network.start("h1:1").increment("visits@1m", 7)
    network.run(WINDOW_LIFETIME_S + JUST_EXPIRED_S)
    assert read_first_minute(start_node_that_is_behind(network)) == 7


# Reading a deleted window is an error


def test_a_clock_that_is_set_back_does_not_lower_a_cutoff(network, disks):
    """The second expiry is for an earlier window, and must not make the first minute read as 0."""
    node = network.start("h1:1")
    for error_s in 0, -HOUR_S:
        network.clock_errors["h1:1"] = error_s
        node.increment("visits@1m", 7)
        network.run(UNTIL_WINDOW_DELETED_S)
    network.clock_errors.clear()
    assert read_first_minute(restart(network, node, keep=LONG_KEEP)) == "window-expired"


def test_a_deleted_window_stays_an_error_when_the_clock_goes_back(network, trio):
    trio[0].increment("visits@1m", 7)
    network.run(5 * 60)
    network.partition(["h1:1"])
    network.clock_errors["h1:1"] = -5 * 60
    assert read_first_minute(trio[0]) == "window-expired"


def test_a_deleted_window_is_an_error_even_if_it_is_the_current_one(network):
    node = network.start("h1:1")
    node.increment("visits@1m", 7)
    network.run(5 * 60)
    network.clock_errors["h1:1"] = -5 * 60
    assert node.request("GET /count/visits@1m").problem == "window-expired"


@pytest.mark.parametrize("path", ["/count/visits@1m", "/counts", "/sum"])
def test_a_deleted_window_is_an_error_even_if_the_clock_has_gone_back_to_it(network, path):
    node = network.start("h1:1")
    node.increment("visits@1m", 7)
    network.run(5 * 60)
    node.increment("visits@1m")
    network.clock_errors["h1:1"] = -5 * 60
    assert node.request(f"GET {path}").body.get("type") == "/problems/window-expired"


def test_a_sum_is_an_error_if_the_clock_has_gone_back_to_a_counter_that_is_gone(network):
    """v/gone@1m has expired altogether, so the sum for that minute would be 1 instead of 8."""
    node = network.start("h1:1", keep=["@1m=1", "v/kept@1m=60"])
    node.increment_many({"v/kept@1m": 1, "v/gone@1m": 7})
    network.run(5 * 60)
    network.clock_errors["h1:1"] = -5 * 60
    assert node.request("GET /sum?prefix=v/").status == 400


def test_a_window_that_is_deleted_in_the_middle_of_a_read_is_an_error(network, monkeypatch):
    node = network.start("h1:1")
    node.increment("visits@1m", 7)
    count = node.store.count

    def count_after_a_pause(*arguments):
        network.sleep(UNTIL_WINDOW_DELETED_S)
        return count(*arguments)

    monkeypatch.setattr(node.store, "count", count_after_a_pause)
    assert node.request("GET /count/visits@1m").status == 400
