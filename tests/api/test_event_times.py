"""Late events (`?at=`), Retry-After for windows, and the node's time."""

import pytest

from counter.api.readiness import Readiness

SERIES = "usage@1mo:1000"


@pytest.mark.parametrize(
    "at, month",
    [
        ("2024-02-29T23:59:59.999999999Z", "2024-02"),
        ("2024-03-01T00:30:00+01:00", "2024-02"),
        ("2024-02-29T23:30:00-01:00", "2024-03"),
        ("1709251199.9", "2024-02"),
        ("1709251200", "2024-03"),
    ],
)
def test_late_event_and_refund_land_in_their_own_window(node, at, month):
    node.post(f"/increments?at={at}", json={SERIES: 9, "total": 9})
    assert node.post(f"/increment/{SERIES}?amount=-8&min=0&at={at}").json()["count"] == 1
    windows = node.get(f"/count/{SERIES}?last=1000").json()["windows"]
    nonzero_windows = [(start, count) for start, count in windows if count != 0]
    assert nonzero_windows == [(f"{month}-01T00:00:00Z", 1)]


@pytest.mark.parametrize(
    "target, problem",
    [
        ("x@1d?at=yesterday", "about:blank"),
        ("x@1d?at=2024-02-30T00:00:00Z", "about:blank"),
        ("x@1d?at=2024-02-01T00:00:00", "about:blank"),
        ("x@12mo:1000?at=2026", "about:blank"),
        ("x@12mo:1000?at=202602", "about:blank"),
        ("x@12mo:1000?at=20260201", "about:blank"),
        ("x?at=1709251200", "about:blank"),
        ("x@1mo?at=1709251200000", "/problems/time-in-future"),
        ("x@1d?at=1709251200", "/problems/window-expired"),
        ("x@12mo:1000?at=0001-01-01T00:00:00Z", "/problems/window-expired"),
    ],
)
def test_invalid_time_changes_nothing(node, target, problem):
    response = node.post(f"/increment/{target}")
    assert (response.status_code, response.json()["type"]) == (400, problem)
    assert node.get("/counts").json()["counts"] == {}


def seconds_until_midnight(unix_time):
    return -unix_time % 86_400


def test_retry_after_points_to_the_end_of_the_window(node):
    before = node.get("/time").json()["time"]
    retry_after = int(node.post("/increment/x@1d?max=0").headers["Retry-After"])
    after = node.get("/time").json()["time"]
    # The margins allow for rounding to whole seconds.
    assert seconds_until_midnight(after) - 1 <= retry_after <= seconds_until_midnight(before) + 2


@pytest.mark.parametrize("target", ["x?max=0", f"{SERIES}?max=0&at=1709251200"])
def test_no_retry_after_if_waiting_cannot_help(node, target):
    response = node.post(f"/increment/{target}")
    assert response.status_code == 409
    assert "Retry-After" not in response.headers


def test_a_reset_that_waited_for_the_node_to_join_sets_the_current_window(node, monkeypatch):
    tomorrow = node.get("/time").json()["time"] + 86_400

    def wait_until_tomorrow(_):
        monkeypatch.setattr(Readiness, "now", lambda _: tomorrow)

    monkeypatch.setattr(Readiness, "require_joined", wait_until_tomorrow)
    node.post("/reset/quota@1d?to=5")
    assert node.count("quota@1d") == 5


def test_a_year_is_not_read_as_a_unix_time_in_1970(node):
    assert node.get(f"/count/{SERIES}?at=2026").status_code == 400
    assert node.get("/sum?from=2025&to=2026").status_code == 400
    assert node.get(f"/count/{SERIES}?from=0").ok
