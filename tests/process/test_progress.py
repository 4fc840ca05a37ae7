"""The reports of a slow job."""

import re

from counter.process.progress import Tracker, report_progress
from tests.helpers import wait_until


def test_a_step_has_a_percentage_or_else_a_duration():
    tracker = Tracker()
    descriptions = [tracker.describe() for _ in tracker.track("loading", "abcd", total=4)]
    assert descriptions == ["loading: 0%", "loading: 25%", "loading: 50%", "loading: 75%"]
    tracker.begin("indexing")
    assert re.fullmatch(r"indexing: \d+ s", tracker.describe())


def test_each_change_is_reported_once(monkeypatch):
    monkeypatch.setattr("counter.process.progress.INTERVAL_S", 0.001)
    monkeypatch.setattr("counter.process.progress.LOG_INTERVAL_S", 0.001)
    messages = []
    with report_progress(messages.append) as tracker:
        for expected in tracker.track("loading", ["loading: 0%", "loading: 50%"], total=2):
            wait_until(lambda expected=expected: expected in messages)
    assert messages.count("loading: 0%") == messages.count("loading: 50%") == 1
