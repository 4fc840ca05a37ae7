"""Nodes that start with a wrong clock must neither destroy windows nor stop them expiring."""

import pytest

from tests.simulation.network import EPOCH_S, DataFile

SERIES = "visits@1m"
DAY_S = 86_400


def test_a_node_that_cannot_read_any_other_clock_keeps_pushed_windows(network, monkeypatch):
    monkeypatch.setattr("counter.cluster.clocks.STABLE_PERIOD_S", 10)
    network.clock_errors["fast:1"] = DAY_S
    network.cut_links.add(("fast:1", "good:1"))
    fast = network.start("fast:1")
    network.start("good:1", ["fast:1"]).increment(SERIES, 7)
    network.run(20)
    assert fast.store.value(SERIES, EPOCH_S) == 7


def test_a_new_majority_of_fast_clocks_keeps_pulled_windows(network):
    network.clock_errors.update({"fast:1": DAY_S, "fast:2": DAY_S})
    good = network.start("good:1")
    good.increment(SERIES, 7)
    good.paused_until = network.now + 2
    network.start("fast:1", ["good:1"])
    network.start("fast:2", ["fast:1"])
    network.run(20)
    assert [node.store.value(SERIES, EPOCH_S) for node in network.alive()] == [7, 7, 7]


def test_a_node_with_a_fast_clock_keeps_the_windows_of_an_imported_backup(network):
    good = network.start("good:1")
    good.increment(SERIES, 7)
    network.clock_errors["fast:1"] = DAY_S
    fast = network.start("fast:1", file=DataFile(good.store.dump()))
    network.run(20)
    assert fast.store.value(SERIES, EPOCH_S) == 7


def test_a_node_with_a_fast_clock_keeps_windows_that_a_known_peer_relays(network):
    network.clock_errors.update({"relay:1": DAY_S, "fast:1": DAY_S})
    relay = network.start("relay:1")
    fast = network.start("fast:1", ["relay:1"])
    network.run(2)
    network.cut_links |= {("fast:1", "good:1"), ("good:1", "fast:1")}
    network.start("good:1", ["relay:1"]).increment(SERIES, 7)
    network.run(5)
    assert [node.store.value(SERIES, EPOCH_S) for node in (relay, fast)] == [7, 7]


def test_a_slow_newcomer_does_not_delay_expiry_on_established_nodes(network, trio, monkeypatch):
    monkeypatch.setattr("counter.cluster.clocks.STABLE_PERIOD_S", 10)
    network.run(20)
    network.clock_errors["slow:1"] = -DAY_S
    slow = network.start("slow:1", ["h1:1"])
    network.run(2)
    slow.increment()
    network.wait_until(network.counts_agree)
    for node in trio:
        assert node.clock.horizon() == pytest.approx(network.true_time(), abs=1)
