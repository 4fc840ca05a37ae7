"""Requests that read counters: GET /count, GET /counts and GET /watch."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from counter.api import counts
from tests.helpers import get_problem, run_node, wait_until

MISSING_ID = "11111111-0000-8000-8000-000000000001"


# Reading what was counted elsewhere.


def test_a_read_can_wait_for_increments_of_several_nodes(cluster):
    ids = []
    for number in range(1, 11):
        ids.append(cluster[number % 3].post("/increment").json()["id"])
        assert cluster[0].get(f"/count?after={','.join(ids[-3:])}").json()["count"] == number
    late = cluster[0].get(f"/count?after={ids[0]},{MISSING_ID}&timeout=0.01")
    assert get_problem(late) == (504, "not-arrived")


def test_a_read_that_waits_is_answered_when_the_node_stops():
    with ThreadPoolExecutor() as pool:
        with run_node() as node:
            reading = pool.submit(node.get, f"/count?after={MISSING_ID}&timeout=60")
            wait_until(lambda: "\ncounter_waiting_requests 1\n" in node.get("/metrics").text)
        assert get_problem(reading.result()) == (503, "stopping")


def test_a_fresh_read_includes_what_all_nodes_have_counted(cluster):
    for number in range(1, 11):
        cluster[number % 3].post("/increment")
        answer = cluster[0].get("/count?fresh=true").json()
        assert answer == {"name": "default", "count": number, "nodes": 3}


# Windows.


@pytest.fixture
def clock(monkeypatch):
    """Set the wall clock of this process to 2027-01-15, 08:00:00 UTC.  Tests can change it."""
    clock = SimpleNamespace(now=1_800_000_000.0)
    monkeypatch.setattr(time, "time", lambda: clock.now)
    return clock


def test_a_series_shows_its_current_window_and_its_last_ones(clock, node):
    node.node.counter.increment("visits@1d:2", 5, clock.now - 86_400)
    node.post("/increment/visits@1d:2?amount=3")
    answer = node.get("/count/visits@1d:2?last=3").json()
    assert answer["count"] == 3
    assert answer["window"] == {"start": "2027-01-15T00:00:00Z", "seconds": 86_400}
    assert answer["windows"] == [
        ["2027-01-13T00:00:00Z", 0],
        ["2027-01-14T00:00:00Z", 5],
        ["2027-01-15T00:00:00Z", 3],
    ]
    assert answer["total"] == 8


# Lists.


def test_counters_are_listed_by_name_page_by_page(node):
    node.post("/increments", json={"b": 1, "a": 5, "c": 3, "other": 1})
    assert node.get("/counts?limit=2").json() == {"counts": {"a": 5, "b": 1}, "next": "c"}
    rest = node.get("/counts?limit=2&start=c").json()
    assert rest == {"counts": {"c": 3, "other": 1}, "next": None}
    assert node.get("/counts?prefix=o").json() == {"counts": {"other": 1}, "next": None}


def test_counters_are_listed_by_value_the_largest_first(node):
    node.post("/increments", json={"b": 5, "a": 5, "c": 3, "other": 9})
    answer = node.get("/counts?order=value&limit=3").json()
    assert list(answer["counts"].items()) == [("other", 9), ("a", 5), ("b", 5)]
    assert answer["next"] is None


def test_a_page_has_100_counters_unless_the_client_wants_up_to_1000(node):
    for start in (0, 1000):
        names = [f"counter-{number}" for number in range(start, start + 1000)]
        node.post("/increments", json=dict.fromkeys(names, 1))
    assert len(node.get("/counts").json()["counts"]) == 100
    assert len(node.get("/counts?limit=1000").json()["counts"]) == 1000
    assert node.get("/counts?start=no/../name").status_code == 400


# Watching.


class Watcher:
    """A client that watches a counter.  Each event is the fields that it has received."""

    def __init__(self, node, path):
        self.response = node.get(path, stream=True)
        self.lines = self.response.iter_lines(chunk_size=1, decode_unicode=True)

    def read_event(self):
        """Wait for the next event.  Returns None when the stream has ended."""
        for line in self.lines:
            if line.startswith("data: "):
                return json.loads(line.removeprefix("data: "))
        return None


def test_a_watcher_gets_the_value_now_and_after_each_change(cluster):
    """The change may come from any node."""
    watcher = Watcher(cluster[0], "/watch/visits")
    assert watcher.response.headers["Content-Type"] == "text/event-stream"
    assert watcher.read_event() == {"name": "visits", "count": 0}
    for number, node in enumerate(cluster, start=1):
        node.post("/increment/visits")
        assert watcher.read_event() == {"name": "visits", "count": number}
    watcher.response.close()


def test_a_watcher_gets_the_latest_value_but_not_every_one(node):
    """There are at most ten events in a second."""
    began = time.monotonic()
    watcher = Watcher(node, "/watch")
    for _ in range(100):
        node.post("/increment")
    events = [watcher.read_event()]
    while events[-1]["count"] < 100:
        events.append(watcher.read_event())
    duration_s = time.monotonic() - began
    assert len(events) <= 1 + 10 * duration_s
    watcher.response.close()


def test_a_comment_keeps_a_stream_without_changes_open(node, monkeypatch):
    """Proxies close a connection that is silent for a minute."""
    monkeypatch.setattr(counts, "COMMENT_INTERVAL_S", 0.0)
    watcher = Watcher(node, "/watch")
    assert watcher.read_event()
    assert next(watcher.lines) == ""
    assert next(watcher.lines) == ":"
    watcher.response.close()


def test_a_watcher_sees_the_beginning_of_a_window(node):
    watcher = Watcher(node, "/watch/visits@1s")
    first, second = watcher.read_event(), watcher.read_event()
    assert first["count"] == second["count"] == 0
    assert first["window"]["start"] < second["window"]["start"]
    watcher.response.close()


def test_a_stream_ends_when_the_node_stops():
    with run_node() as node:
        watcher = Watcher(node, "/watch")
        assert watcher.read_event()
    assert watcher.read_event() is None


def test_a_watcher_that_hangs_up_leaves_its_connection_to_others(start_node):
    node = start_node(max_connections=2)
    for _ in range(5):
        watcher = Watcher(node, "/watch")
        assert watcher.read_event()
        watcher.response.close()
    wait_until(lambda: node.get("/count").ok)
