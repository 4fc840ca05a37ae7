"""Scenarios in which a node's clock is wrong. The node must not rely on it, or delete data early.

Windows and idempotency keys depend on the time, so nodes compare their clocks through heartbeats. A
node that is more than 30 seconds away from the majority rejects such requests with "time-unknown".
Expiry goes by the slowest clock, and a node that can reach no peer waits an hour (STEP_DELAY_S)
before it expires anything because of a jump forward. See counter/cluster/clocks.py.

network.clock_errors says how many seconds fast the clock at each address is.
"""

from dataclasses import replace

import pytest

from counter.cluster.clocks import STEP_DELAY_S
from tests.simulation.network import CONVERGE_S, EPOCH_S, SlowConfig

SERIES = "visits@1m"
HOUR_S = 3600
DAY_S = 86_400


def trusts_its_clock(node):
    """Return whether a node serves a read that depends on the current time."""
    return node.request(f"GET /count/{SERIES}").status == 200


def list_trusting(network):
    return [node.address for node in network.alive() if trusts_its_clock(node)]


def count_windows(node):
    return node.store.usage().windows


def test_a_standalone_node_follows_its_clock_even_when_it_jumps(network):
    node = network.start("h1:1")
    network.run(CONVERGE_S)
    network.clock_errors["h1:1"] = DAY_S
    assert node.request(f"POST /increment/{SERIES}").status == 200
    assert node.count(SERIES, EPOCH_S + DAY_S) == 1


@pytest.mark.parametrize("error_s, trusting", [(29, 3), (-29, 3), (31, 2), (-DAY_S, 2)])
def test_only_the_minority_loses_its_clock(network, trio, error_s, trusting):
    network.clock_errors["h3:1"] = error_s
    network.run(CONVERGE_S)
    assert list_trusting(network) == ["h1:1", "h2:1", "h3:1"][:trusting]


def test_a_node_with_a_wrong_clock_is_unready_and_counts_only_what_needs_no_clock(network, trio):
    node = trio[0]
    network.clock_errors["h1:1"] = DAY_S
    network.run(CONVERGE_S)
    assert node.request("GET /readyz").problem == "time-unknown"
    assert node.request(f"POST /increment/{SERIES}").problem == "time-unknown"
    assert node.request("POST /increment", key="order-1").problem == "time-unknown"
    assert node.request("POST /increment").status == 200


def test_a_corrected_clock_is_trusted_again(network, trio):
    network.clock_errors["h1:1"] = DAY_S
    network.run(CONVERGE_S)
    network.clock_errors.clear()
    network.wait_until(lambda: len(list_trusting(network)) == 3, timeout_s=2)


def test_a_newcomer_with_a_wrong_clock_does_not_stop_its_only_peer(network):
    """One clock against one is a tie, and only a majority can outvote a node."""
    node = network.start("h1:1")
    network.run(CONVERGE_S)
    network.clock_errors["h2:1"] = DAY_S
    network.start("h2:1", ["h1:1"])
    assert not network.try_wait_until(lambda: not trusts_its_clock(node), 20, step_s=0.5)


def test_a_jump_does_not_stop_the_correct_clock_while_a_third_node_is_down(network, trio):
    network.kill("h3:1")
    network.run(10)
    network.clock_errors["h2:1"] = 120
    assert not network.try_wait_until(lambda: not trusts_its_clock(trio[0]), 20, step_s=0.5)


def test_the_clock_of_a_node_that_has_left_has_no_vote(network):
    """One machine with a wrong clock keeps restarting, and must not outvote its only peer."""
    node = network.start("h1:1")
    network.run(CONVERGE_S)
    for address in ("h2:1", "h3:1", "h4:1"):
        network.clock_errors[address] = DAY_S
        network.start(address, ["h1:1"])
        assert not network.try_wait_until(lambda: not trusts_its_clock(node), 3)
        network.shut_down(address)


def test_a_node_that_started_offline_with_a_wrong_clock_is_outvoted_once_it_connects(network, trio):
    network.clock_errors["h4:1"] = DAY_S
    node = network.start("h4:1", ["h1:1"])
    network.partition(["h4:1"])
    network.wait_until(node.has_joined, timeout_s=20)
    network.heal()
    network.wait_until(lambda: list_trusting(network) == ["h1:1", "h2:1", "h3:1"])


def test_a_clock_recovers_from_being_outvoted_by_crashed_nodes(network):
    """One machine crashes twice. Its two processes form a majority until they are declared dead."""
    node = network.start("h1:1")
    network.run(CONVERGE_S)
    for address in ("h2:1", "h3:1"):
        network.clock_errors[address] = DAY_S
        network.start(address, ["h1:1"])
        network.run(1)
        network.kill(address)
    network.wait_until(lambda: trusts_its_clock(node))


def test_a_pause_does_not_make_the_clocks_disagree(network, trio):
    """The last readings of the clocks are 100 seconds old, which must not be mistaken for skew."""
    trio[0].paused_until = network.now + 100
    network.run(100)
    assert not network.try_wait_until(lambda: len(list_trusting(network)) < 3, 10)


def test_skew_is_logged_once_by_each_peer(network, trio, caplog):
    network.clock_errors["h4:1"] = 20
    network.start("h4:1", ["h1:1"])
    network.run(20)
    assert caplog.text.count("clock skew: addr=h4:1 ahead_s=20") == 3


# Expiry


@pytest.mark.parametrize("is_cut_off", [False, True])
def test_a_fast_clock_expires_nothing(network, is_cut_off):
    """The clock stays wrong for two hours, so the one-hour guard against jumps is not enough."""
    network.config = SlowConfig(heartbeat_interval=30, peer_timeout=150)
    network.min_pause_s = 30
    nodes = [network.start(f"h{number}:1", ["h1:1"]) for number in (1, 2, 3)]
    network.wait_until(network.is_healthy, timeout_s=99)
    nodes[0].increment("visits@1h", 7)
    network.run(1)

    if is_cut_off:
        network.partition(["h2:1"])
    network.clock_errors["h2:1"] = 365 * DAY_S
    network.run(2 * STEP_DELAY_S)
    assert [node.count("visits@1h", EPOCH_S) for node in nodes] == [7, 7, 7]


def test_a_standalone_node_that_restarts_with_a_fast_clock_keeps_its_windows(network, disks):
    """The data file has the time of the last save, so the node sees that its clock has jumped."""
    node = network.start("h1:1")
    node.request(f"POST /increment/{SERIES}?amount=7")
    network.shut_down("h1:1")
    network.clock_errors["h1:1"] = DAY_S
    restarted = network.start("h1:1", file=node.release_file())
    network.run(100)
    assert restarted.count(SERIES, EPOCH_S) == 7


def test_windows_that_the_clock_jumped_over_are_held_for_an_hour(network):
    network.min_pause_s = 5
    node = network.start("h1:1")
    node.increment(SERIES, 7)
    network.run(CONVERGE_S)
    network.clock_errors["h1:1"] = DAY_S
    network.run(STEP_DELAY_S - 10)
    assert count_windows(node) == 1
    network.run(30)
    assert count_windows(node) == 0


def test_the_guard_against_jumps_does_not_delay_normal_expiry_after_startup(network):
    node = network.start("h1:1", keep=["@1s=1"])
    node.increment("hits@1s")
    network.run(70)
    assert count_windows(node) == 0


def start_slow_pair(network):
    """Start two nodes with data files, for which hours pass quickly, and count 7 in this hour."""
    network.config = SlowConfig(heartbeat_interval=30, peer_timeout=150, keep=["@1h=5"])
    network.has_disks, network.min_pause_s = True, 30
    nodes = [network.start(address, ["h1:1"]) for address in ("h1:1", "h2:1")]
    nodes[0].increment("visits@1h", 7)
    network.run(100)
    return nodes


def test_a_fast_clock_expires_nothing_before_the_node_has_reached_a_peer(network):
    """h2 restarts offline, and has seen no other clock even when the one-hour guard has run out."""
    _, node = start_slow_pair(network)
    network.shut_down("h2:1")
    network.partition(["h2:1"])
    network.clock_errors["h2:1"] = DAY_S
    restarted = network.start("h2:1", file=node.release_file())
    network.run(2 * STEP_DELAY_S)
    assert restarted.count("visits@1h", EPOCH_S) == 7


def test_a_fast_clock_expires_nothing_while_the_other_node_restarts(network):
    """h2 has come to trust its jump, so it must keep going by h1's clock after h1 has left."""
    _, node = start_slow_pair(network)
    network.clock_errors["h2:1"] = DAY_S
    network.run(2 * STEP_DELAY_S)
    network.shut_down("h1:1")
    network.run(10 * 60)
    assert node.count("visits@1h", EPOCH_S) == 7


@pytest.mark.parametrize("network", [7, 23, 26], indirect=True)
def test_a_new_node_compares_its_clock_before_it_counts_in_a_window(network):
    network.start("h1:1")
    network.start("h2:1", ["h1:1"])
    network.run(CONVERGE_S)
    network.clock_errors["h3:1"] = -2 * HOUR_S
    node = network.start("h3:1", ["h1:1"])
    assert node.request("POST /increment/visits@1m").status == 503


def test_a_new_node_whose_seed_responds_late_compares_its_clock_too(network):
    """h3 has the counts, but must not be ready yet: it takes h2's clock too to outvote its own."""
    network.start("h1:1").increment()
    network.start("h2:1", ["h1:1"])
    network.run(CONVERGE_S)

    # h3 can reach neither node for two seconds, and then only h1.
    network.clock_errors["h3:1"] = -2 * HOUR_S
    network.cut_links = {("h3:1", "h1:1"), ("h3:1", "h2:1")}
    node = network.start("h3:1", ["h1:1"])
    network.run(2)
    network.cut_links = {("h3:1", "h2:1")}
    network.wait_until(lambda: node.app.cluster.has_initial_sync)
    network.run(0.2)
    assert not node.has_joined()


def test_a_file_that_was_written_in_1969_can_be_loaded(network, disks):
    """Thirty seconds after the Unix epoch, it is still 1969 in New York, which is before day 0."""
    network.config = replace(network.config, time_zone="America/New_York")
    network.clock_errors["h1:1"] = 30 - network.true_time()  # a machine without a clock chip
    node = network.start("h1:1")
    network.wait_until(node.has_joined)
    node.request("POST /increment/visits@1d")
    assert node.request("POST /increment/a?durable=true").status == 200
    network.kill("h1:1")
    network.clock_errors.clear()
    assert network.start("h1:1", file=node.release_file()).count() == 1


def test_a_slow_clock_at_the_last_save_does_not_make_a_node_forget_its_peers(network, disks, trio):
    """If the file seemed eight days old, its peers would be removed as silent for over a week."""
    network.partition(["h1:1"])
    network.clock_errors["h1:1"] = -8 * DAY_S
    trio[0].request("POST /increment/a?durable=true")
    network.kill("h1:1")
    network.clock_errors.clear()
    assert len(network.start("h1:1", file=trio[0].release_file()).peers.current()) == 2
