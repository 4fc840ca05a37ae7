"""Simulated clusters count correctly, and fail when a rule is broken."""

import pytest

from tests.simulation.mutations import BREAKS, find_failure
from tests.simulation.schedule import Simulation

MORE_SEEDS = [pytest.param(seed, marks=pytest.mark.heavy) for seed in range(5, 100)]


@pytest.mark.parametrize("seed", [*range(5), *MORE_SEEDS])
def test_every_node_shows_what_was_counted(seed):
    """It does so at any time, and in the end all nodes agree."""
    Simulation(seed).run()


@pytest.mark.heavy
@pytest.mark.parametrize("rule", BREAKS)
def test_a_broken_rule_is_noticed(rule):
    assert find_failure(BREAKS[rule]).startswith("seed")
