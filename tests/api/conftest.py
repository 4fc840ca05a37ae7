"""Fixtures for the tests of the public API."""

import pytest

from tests.helpers import NOW, write_private


@pytest.fixture
def clock(wall_clock):
    """Stop the wall clock at 08:00 UTC on 15 January 2027. List this before any node."""
    wall_clock.stop(NOW)
    return wall_clock


@pytest.fixture
def start_with_tokens(start_node, tmp_path):
    """A factory for nodes that takes the text of a token file, and `Config` fields."""

    def start(tokens, **options):
        return start_node(token_file=write_private(tmp_path / "tokens", tokens), **options)

    return start
