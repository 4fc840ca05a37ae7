"""Cluster time follows the majority of clocks, and expiry distrusts forward jumps."""

from math import inf

import pytest

from counter.cluster.clocks import MAX_SKEW_S, STABLE_PERIOD_S, ClusterClock

START = 2e9  # the true Unix time when a test begins
LARGE_ERROR_S = 1e6  # about twelve days, far more than MAX_SKEW_S


class Machine:
    """A node whose wall clock is `error_s` ahead of the true time."""

    def __init__(self, error_s=0.0, horizon=inf):
        self.elapsed_s = 0.0
        self.error_s = error_s
        self.clock = ClusterClock(
            lambda: self.elapsed_s, lambda: START + self.elapsed_s + self.error_s, horizon
        )

    def vote(self, dead=0, **peer_errors):
        """Read the peers' clocks, and return how many seconds cluster time is ahead of true time.

        Args:
            dead: The number of dead peers.
            **peer_errors: How many seconds each active peer's clock is ahead, by node id.
        """
        for _message in ("join", "heartbeat"):  # A node reads a peer's clock from both.
            for node_id, error_s in peer_errors.items():
                self.clock.record(node_id, START + self.elapsed_s + error_s, self.elapsed_s)
        self.clock.update(peer_errors, dead)
        return self.clock.now() - START - self.elapsed_s


@pytest.fixture
def machine():
    return Machine()


def test_a_lone_node_follows_its_wall_clock(machine):
    machine.error_s = 3600
    assert machine.vote() == 3600


def test_cluster_time_is_the_median(machine):
    assert machine.vote(a=5, b=5000) == 5
    machine.error_s = -LARGE_ERROR_S
    machine.elapsed_s = 10
    assert machine.vote(a=5, b=6) == 5


def test_a_clock_is_assumed_to_be_read_halfway_through_the_round_trip(machine):
    machine.elapsed_s = 2
    machine.clock.record("a", START + 1, sent_at=0)
    assert machine.clock.skew("a") == 0


def test_measurement_noise_does_not_move_cluster_time(machine):
    assert machine.vote(a=0.05, b=0.05) == 0


def test_a_reading_that_spans_a_suspension_is_discarded(machine):
    machine.elapsed_s = 3600
    machine.clock.record("a", START, sent_at=0)
    assert machine.clock.skew("a") == 0


def test_two_clocks_that_never_agreed_need_a_third(machine):
    machine.vote(a=MAX_SKEW_S + 1)
    assert not machine.clock.is_known
    machine.vote(a=MAX_SKEW_S + 1, b=0)
    assert machine.clock.is_known


def test_two_clocks_that_once_agreed_survive_a_jump_of_either(machine):
    machine.vote(a=0)
    machine.error_s = LARGE_ERROR_S
    assert machine.vote(a=0) == 0
    assert machine.clock.is_known


def test_a_clock_that_was_never_set_has_no_vote():
    machine = Machine(error_s=300 - START)  # The clock shows five minutes into 1970.
    machine.vote()
    assert not machine.clock.is_known
    assert machine.vote(a=0) == 0
    assert machine.clock.is_known


@pytest.mark.parametrize("dead", [0, 1])
def test_a_node_that_is_gone_has_no_vote(machine, dead):
    machine.vote(a=-LARGE_ERROR_S)
    assert machine.vote(dead=dead) == 0
    assert machine.clock.is_known


def test_a_crashed_node_and_its_successor_do_not_both_vote(machine):
    for node_id in ("crashed", "successor"):
        machine.clock.record(node_id, START + LARGE_ERROR_S, sent_at=0)
    machine.clock.update({"crashed", "successor"}, dead_count=0)
    assert machine.clock.now() == START


def test_skew_is_logged_once(machine, caplog):
    caplog.set_level("INFO")
    machine.vote(a=30)
    machine.vote(a=30.1)
    assert caplog.messages == ["peer clock changed: id=a skew_s=30.0"]


def test_the_horizon_follows_a_forward_jump_only_after_a_stable_period(machine):
    machine.elapsed_s = 9999
    assert machine.vote(a=LARGE_ERROR_S, b=LARGE_ERROR_S) == LARGE_ERROR_S
    machine.elapsed_s += STABLE_PERIOD_S - 1
    machine.vote(a=LARGE_ERROR_S, b=LARGE_ERROR_S)
    assert machine.clock.horizon() == START + machine.elapsed_s
    machine.elapsed_s += 1
    machine.vote(a=LARGE_ERROR_S, b=LARGE_ERROR_S)
    assert machine.clock.horizon() == machine.clock.now()


@pytest.mark.parametrize("uptime_s", [0, STABLE_PERIOD_S - 5, 9999])
def test_the_horizon_treats_many_small_steps_as_a_jump(machine, uptime_s):
    machine.elapsed_s = uptime_s
    for _ in range(10):
        machine.elapsed_s += 1
        machine.error_s += MAX_SKEW_S - 5
        machine.vote()
    assert machine.clock.horizon() <= START + machine.elapsed_s + MAX_SKEW_S
    for _ in range(2):
        machine.elapsed_s += STABLE_PERIOD_S
        machine.vote()
    assert machine.clock.horizon() == machine.clock.now()


def test_the_horizon_never_follows_a_jump_without_a_quorum():
    machine = Machine(error_s=LARGE_ERROR_S, horizon=START)
    machine.elapsed_s = 10 * STABLE_PERIOD_S
    machine.vote(dead=2)
    assert machine.clock.horizon() == START + machine.elapsed_s


def test_the_horizon_retreats_as_soon_as_a_fast_clock_is_contradicted():
    machine = Machine(error_s=LARGE_ERROR_S)
    machine.vote(a=0)
    assert machine.clock.horizon() == START


def test_a_peer_keeps_its_vote_when_a_newer_one_with_the_same_time_leaves():
    clock = ClusterClock(monotonic=lambda: 0.0, wall=lambda: START + 400)
    for peer_id in ("older", "newer"):
        clock.record(peer_id, START, sent_at=0.0)
    clock.update({"older"}, dead_count=0)
    assert not clock.is_known
