"""Randomized fault schedules, and mutation tests of the simulation itself."""

import pytest

from tests.simulation.mutations import MUTATIONS, is_detected
from tests.simulation.schedule import Simulation

NORMAL_SEEDS = range(5)
HEAVY_SEEDS = [pytest.param(seed, marks=pytest.mark.heavy) for seed in range(5, 100)]


@pytest.mark.parametrize("seed", [*NORMAL_SEEDS, *HEAVY_SEEDS])
def test_every_node_shows_what_was_counted(seed):
    """Values match the oracle throughout the run, and all nodes eventually converge."""
    Simulation(seed).run()


@pytest.mark.heavy
@pytest.mark.parametrize("rule", MUTATIONS)
def test_simulation_detects_the_mutation(rule):
    assert is_detected(MUTATIONS[rule])
