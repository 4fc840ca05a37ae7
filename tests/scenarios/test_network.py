"""Waiting for conditions on the simulated network's virtual clock."""


def test_a_condition_that_becomes_true_in_the_last_step_is_met(network):
    assert network.wait_until(lambda: network.now >= 2, timeout_s=2, step_s=1) == 2


def test_a_wait_that_times_out_stops_at_its_deadline(network):
    assert not network.try_wait_until(lambda: False, timeout_s=2.5, step_s=1)
    assert network.now == 2.5
