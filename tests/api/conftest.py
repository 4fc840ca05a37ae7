"""Fixtures for the tests of the public API."""

import time
from datetime import datetime

import pytest

from tests.helpers import write_private


class FrozenClock:
    """A wall clock that moves only when a test moves it. `now` is Unix time in seconds."""

    def __init__(self):
        self.set("2027-01-15T08:00:00+00:00")

    def set(self, text):
        self.now = datetime.fromisoformat(text).timestamp()


@pytest.fixture
def clock(monkeypatch):
    """Stop the wall clock at 08:00 UTC on 15 January 2027. List this before any node."""
    clock = FrozenClock()
    monkeypatch.setattr(time, "time", lambda: clock.now)
    return clock


@pytest.fixture
def start_with_tokens(start_node, tmp_path):
    """A factory for nodes that takes the text of a token file, and `Config` fields."""

    def start(tokens, **options):
        return start_node(token_file=write_private(tmp_path / "tokens", tokens), **options)

    return start
