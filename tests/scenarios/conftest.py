"""Fixtures for scripted scenarios, which run real nodes on a simulated network in virtual time.

    def test_an_increment_arrives_after_a_partition(network, trio):
        network.partition(["h1:1"])
        trio[0].increment()                       # the counter "a", by default
        network.run(60)                           # a virtual minute
        network.heal()
        network.wait_until(network.is_healthy)
        assert trio[1].count() == 1

`disks` and `short_lifetimes` affect only the nodes that start afterward, so a test must list them
before `trio`.
"""

from dataclasses import replace

import pytest


@pytest.fixture
def network(request):
    """Yield a network without nodes. Parametrize it indirectly to use other random seeds."""
    from tests.simulation.network import simulated_network  # needs greenlet, which is optional

    with simulated_network(seed=getattr(request, "param", 1)) as network:
        yield network


@pytest.fixture
def disks(network):
    """Give each node a data file, which it saves once a second."""
    network.has_disks = True
    network.min_pause_s = 1.0


@pytest.fixture
def short_lifetimes(network):
    """Make idempotency keys expire after a minute, and @1m counters keep one past window."""
    network.config = replace(
        network.config, idempotency_window=60, keep=["@1m=1"], confirm_keep=["@1m=1"]
    )


@pytest.fixture
def loopback(network):
    """Make the address `local:1` lead every node to itself, as 127.0.0.1:8080 would."""
    network.choose_backend = lambda source, address: source if address == "local:1" else address


@pytest.fixture
def trio(network):
    """Return three nodes at h1:1, h2:1 and h3:1 that have each other as seeds and have joined."""
    addresses = ["h1:1", "h2:1", "h3:1"]
    nodes = [network.start(address, addresses) for address in addresses]
    network.run(3.0)
    return nodes


@pytest.fixture(autouse=True)
def short_discovery_period():
    """Disable the fixture of this name in tests/conftest.py. Waiting is free in virtual time."""


@pytest.fixture(autouse=True)
def long_request_timeout():
    """Disable this fixture of tests/conftest.py too. A slow machine cannot cause timeouts here."""
