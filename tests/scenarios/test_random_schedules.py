"""Random schedules of requests and faults. simulation/schedule.py can run more of them."""

import pytest

from tests.simulation.schedule import run_schedule

NORMAL_SEEDS = [pytest.param(0, marks=pytest.mark.quick), *range(1, 5)]
HEAVY_SEEDS = [pytest.param(seed, marks=pytest.mark.heavy) for seed in range(5, 100)]


@pytest.mark.parametrize("seed", [*NORMAL_SEEDS, *HEAVY_SEEDS])
def test_every_node_shows_what_was_counted(seed):
    """Counts match the oracle throughout the run, and all nodes eventually converge."""
    run_schedule(seed)
