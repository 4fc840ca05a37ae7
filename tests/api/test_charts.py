"""GET /history: the values of the counters in the last hour."""

from types import SimpleNamespace

import pytest

from counter.api import charts
from counter.api.charts import STEP_S, ChartValues
from counter.crdt.store import CounterStore
from tests.helpers import wait_until


class Recording:
    """The history of a counter, at times that the test decides."""

    def __init__(self, is_joining=False):
        self.now = 1e9
        self.counter = CounterStore()
        self.readiness = SimpleNamespace(is_joining=is_joining)
        self.chart_values = ChartValues(self.counter, lambda: self.now, self.readiness)
        self.chart_values.sweep()

    def count(self, **amounts):
        """Count in several counters, then pass to the next step."""
        for name, amount in amounts.items():
            self.counter.increment(name, amount, self.now)
        self.pass_step()

    def pass_step(self):
        self.now += STEP_S
        self.chart_values.sweep()


@pytest.fixture
def recording():
    return Recording()


def test_a_history_begins_with_the_value_before_the_first_change(recording):
    recording.count(visits=3)
    recording.count()
    recording.count(visits=-5, orders=1)
    assert recording.chart_values.values == {
        "visits": (0, 3, 3, -2),
        "orders": (0, 1),
        "": (0, 3, 3, -1),
    }


def test_several_sweeps_add_one_value(recording):
    recording.count(visits=1)
    recording.counter.increment("visits", 1, recording.now)
    recording.chart_values.sweep()
    assert recording.chart_values.values["visits"] == (0, 1)


def test_windows_are_not_in_the_sum(recording):
    """Otherwise it would fall whenever one ends."""
    recording.count(**{"visits@1s:1": 5})
    assert list(recording.chart_values.values.values()) == [(0, 5)]
    recording.counter.expire(recording.now + 1000, {})
    recording.count()
    assert recording.chart_values.values == {}


def test_counts_that_a_new_node_receives_are_no_changes():
    recording = Recording(is_joining=True)
    recording.count(visits=1000)
    recording.readiness.is_joining = False
    recording.pass_step()
    recording.count(visits=1)
    assert recording.chart_values.values["visits"] == (1000, 1001)


def test_the_counters_that_changed_last_have_a_history(recording, monkeypatch):
    monkeypatch.setattr(charts, "MAX_COUNTERS", 5)
    monkeypatch.setattr(charts, "MAX_VALUES", 8)
    for number in range(5):
        recording.counter.increment(f"counter-{number}", 1, recording.now)
    recording.count(visits=1)
    assert len(recording.chart_values.values) == 5
    assert "counter-0" not in recording.chart_values.values
    recording.count(**{"counter-0": 1})
    assert recording.chart_values.values["counter-0"] == (1, 2)
    for _ in range(8):
        recording.count()
    assert recording.chart_values.values["visits"] == (1,) * 8


def test_a_node_tells_its_history(start_node, monkeypatch):
    monkeypatch.setattr(charts, "STEP_S", 0.1)
    node = start_node()

    def count_until_it_is_recorded():
        node.post("/increment/über uns/heute")
        return node.get("/history/über uns/heute").json()["values"]

    wait_until(count_until_it_is_recorded)
    answer = node.get("/history/other").json()
    assert answer["values"] == []
    assert answer["sum"] != []
    assert answer["latest"]["über uns/heute"] == answer["latest"][""]
