"""A report with ?last=all fails instead of leaving out counts that are still kept."""

import pytest

from counter.api.reports import report
from tests.helpers import get_problem

REPORTS = [
    f"{route}last=all"
    for route in (
        "/counts?",
        "/counts?order=value&",
        "/counts?by=1&",
        "/counts?start=views/&",
        "/counts?format=csv&",
        "/counts?format=csv&by=1&",
        "/sum?",
    )
]


@pytest.fixture(params=[1, 1000], ids=["many chunks", "one chunk"])
def node(request, clock, node, monkeypatch):
    """A node with 3 views on 15 January, and a rate limit, which keeps only one past day."""
    monkeypatch.setattr(report, "NAMES_PER_CHUNK", request.param)
    assert node.post("/increments", json={"limits:bob@1d": 1, "views/new@1d": 3}).ok
    return node


@pytest.mark.parametrize(
    "history", [[["2027-01-13", 5]], [["2026-02-01", 5], ["2026-12-24", -5]]], ids=["5", "5 - 5"]
)
def test_a_report_names_the_counter_whose_older_counts_it_would_leave_out(node, history):
    assert node.post("/increments", json={"views/old@1d": history}).ok
    for path in REPORTS:
        response = node.get(path)
        assert get_problem(response) == (400, "window-expired"), path
        assert "views/old@1d has older counts" in response.json()["detail"]
        assert response.json()["since"] == "2027-01-14T00:00:00Z"


def test_both_remedies_have_the_older_counts(node):
    assert node.post("/increment/views/old@1d?at=2026-12-24&amount=5").ok
    assert node.get("/sum?prefix=views/&last=all").json()["total"] == 8
    assert "views/old@1d,2026-12-24T00:00:00Z,5" in node.get("/counts?format=csv").text


def test_a_report_succeeds_if_the_older_windows_are_0(node):
    assert node.post("/increment/views/old@1d?at=2027-01-14&amount=2").ok
    for amount in (5, -5):
        assert node.post(f"/increment/views/old@1d?at=2026-12-24&amount={amount}").ok
    for path in REPORTS:
        assert node.get(path).ok, path
    assert node.get("/sum?last=all").json()["total"] == 6


def test_counts_that_have_expired_but_are_not_yet_deleted_do_not_matter(clock, node):
    clock.set("2027-01-18T08:00:00+00:00")
    assert node.delete("/count/views/new@1d").ok
    assert node.post("/increment/views/today@1d").ok
    assert node.get("/sum?last=all").json()["total"] == 1


def test_a_report_of_unique_counters_fails_for_an_older_member(node):
    assert node.post("/increment/limits:all@1d:unique?member=bob").ok
    assert node.post("/increment/users@1d:unique?member=bob&at=2026-12-24").ok
    response = node.get("/sum?window=1d:unique&last=all")
    assert response.json()["name"] == "users@1d:unique"
