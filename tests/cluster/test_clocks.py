"""All nodes agree on the time as long as fewer than half of the clocks are wrong."""

import pytest

from counter.cluster.clocks import MAX_DIFFERENCE_S, REMEMBER_S, ClusterTime
from tests.simulation.network import PLACES


class Clocks:
    """The steady clock and the wall clock of a node, which a test can set."""

    def __init__(self):
        self.steady_s = 1000.0
        self.wall_s = 2e9

    def pass_time(self, seconds):
        self.steady_s += seconds
        self.wall_s += seconds


@pytest.fixture
def clocks():
    return Clocks()


@pytest.fixture
def time(clocks):
    return ClusterTime(steady=lambda: clocks.steady_s, wall=lambda: clocks.wall_s)


def test_a_node_alone_goes_by_its_wall_clock(clocks, time):
    assert time.now() == 2e9
    clocks.wall_s += 3600
    time.update()
    assert time.now() == 2e9 + 3600


def test_the_time_is_the_median_of_all_clocks(clocks, time):
    time.record("h1:1", 2e9 + 5, sent_at=1000)
    time.record("h2:1", 2e9 + 5000, sent_at=1000)
    assert time.now() == 2e9 + 5
    clocks.wall_s -= 1e6
    time.update()
    assert time.now() == 2e9 + 5
    clocks.pass_time(10)
    assert time.now() == 2e9 + 15


def test_a_clock_is_read_half_way_between_request_and_answer(clocks, time):
    clocks.pass_time(2)
    assert time.record("h1:1", 2e9 + 1, sent_at=1000) == 0


def test_an_error_of_a_reading_moves_no_node(clocks, time):
    """Otherwise nodes with equal clocks would begin a window at different times."""
    for place in PLACES:
        time.record(place, 2e9 + 0.05, sent_at=1000)
    assert time.now() == clocks.wall_s


def test_a_clock_does_not_count_if_the_process_was_suspended_before_the_answer(clocks, time):
    """Nobody knows when the other node has read its clock: before or after the pause."""
    clocks.pass_time(3600)
    for place in PLACES:
        time.record(place, 1e9, sent_at=1000)
    assert time.now() == clocks.wall_s


def test_two_clocks_that_differ_too_much_tell_no_time(time):
    time.record("h1:1", 2e9 + MAX_DIFFERENCE_S, sent_at=1000)
    assert time.is_known
    time.record("h1:1", 2e9 + MAX_DIFFERENCE_S + 1, sent_at=1000)
    assert not time.is_known
    time.record("h2:1", 2e9, sent_at=1000)
    assert time.is_known


def test_a_clock_that_was_never_set_does_not_count(clocks, time):
    clocks.wall_s = 300.0
    time.update()
    assert not time.is_known
    time.record("h1:1", 2e9, sent_at=1000)
    assert time.is_known
    assert time.now() == 2e9


def test_a_newcomer_learns_the_clocks_that_its_peer_has_met(clocks, time):
    time.record("h1:1", 2e9, sent_at=1000)
    time.record("h2:1", 2e9 + 1, sent_at=1000)
    clocks.pass_time(60)
    newcomer = ClusterTime(steady=lambda: 5.0, wall=lambda: 77.0)
    newcomer.learn(time.tell())
    assert newcomer.now() == 2e9 + 60


def test_what_a_node_has_read_itself_counts_more_than_hearsay(time):
    time.record("h1:1", 2e9 + 7, sent_at=1000)
    time.learn({"h1:1": (5.0, 0.0), "h2:1": (2e9 + 7, 0.0)})
    assert time.now() == 2e9 + 7


def test_the_clock_of_a_node_that_is_gone_counts_for_a_day(clocks, time):
    time.record("h1:1", 2e9 + 50, sent_at=1000)
    time.record("h2:1", 2e9 + 50, sent_at=1000)
    clocks.pass_time(REMEMBER_S)
    time.update()
    assert time.now() == clocks.wall_s + 50
    clocks.pass_time(1)
    time.update()
    assert time.now() == clocks.wall_s
