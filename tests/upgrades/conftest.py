"""Fixtures for the tests that start a node where another one has run."""

import pytest

from tests.helpers import Client


@pytest.fixture
def start_successor(start_process):
    """A factory like start_process, for a node that takes over the address of a stopped node."""

    def start(predecessor, *arguments, **options):
        address = predecessor.client.address
        node = start_process(f"--port={address.rpartition(':')[2]}", *arguments, **options)
        # The first address in the log may be that of a peer from the data file.
        node.client = Client(address)
        return node

    return start
