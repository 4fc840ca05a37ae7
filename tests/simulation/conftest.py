"""Fixtures for scripted scenarios on the simulated network."""

from dataclasses import replace

import pytest


@pytest.fixture
def network(request):
    """An empty network. Parametrize it indirectly to use other random seeds."""
    from tests.simulation.network import simulated_network  # needs greenlet, which is optional

    with simulated_network(seed=getattr(request, "param", 1)) as network:
        yield network


@pytest.fixture
def disks(network):
    """Give the nodes data files, which they save once a second. List this before `trio`."""
    network.has_disks = True
    network.min_pause_s = 1.0


@pytest.fixture
def short_lifetimes(network):
    """Have keys expire after a minute, and keep one past minute. List this before `trio`."""
    network.config = replace(
        network.config, idempotency_window=60, keep=["@1m=1"], confirm_keep=["@1m=1"]
    )


@pytest.fixture
def trio(network):
    """Three nodes at h1:1, h2:1 and h3:1 that have each other as seeds and have joined."""
    addresses = ["h1:1", "h2:1", "h3:1"]
    nodes = [network.start(address, addresses) for address in addresses]
    network.run(3.0)
    return nodes


@pytest.fixture(autouse=True)
def short_discovery_period():
    """Keep the real discovery period, which tests/conftest.py shortens to save time."""


@pytest.fixture(autouse=True)
def long_request_timeout():
    """Keep the real timeout too, since a slow machine makes no difference here."""
