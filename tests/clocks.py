"""The fixture that sets time.time(), for the tests of the server and those of the client."""

import time
from datetime import datetime

import pytest


class WallClock:
    """What time.time() returns in this process, and so also in the nodes of run_node().

    `now` is the Unix time, which a test may assign. The clock runs on from there until stop().
    """

    def __init__(self):
        self._real_time = time.time
        self._offset_s = 0.0
        self._stopped_at = None

    @property
    def now(self):
        if self._stopped_at is None:
            return self._real_time() + self._offset_s
        return self._stopped_at

    @now.setter
    def now(self, unix_time):
        if self._stopped_at is None:
            self._offset_s = unix_time - self._real_time()
        else:
            self._stopped_at = unix_time

    def set(self, text):
        """Go to a time such as "2026-12-15T12:00+00:00"."""
        self.now = datetime.fromisoformat(text).timestamp()

    def shift(self, seconds):
        """Go to some seconds ahead of the real time."""
        self.now = self._real_time() + seconds

    def stop(self, unix_time):
        """Go to a Unix time, and from now on move only when told to."""
        self._stopped_at = unix_time


@pytest.fixture
def wall_clock(monkeypatch):
    """A `WallClock`, which starts at the real time."""
    clock = WallClock()
    monkeypatch.setattr(time, "time", lambda: clock.now)
    return clock


@pytest.fixture
def noon(wall_clock):
    """Start the clock at noon UTC on 15 December 2026. List this before any node."""
    wall_clock.set("2026-12-15T12:00+00:00")
