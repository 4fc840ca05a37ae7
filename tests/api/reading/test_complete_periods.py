"""?ago ends a period such as ?last=7 before the current window. Today is 15 January 2027."""

import pytest

from tests.helpers import get_problem

TOTALS_BY_ROUTE = {
    "/count/views/a@1d?": lambda body: body["count"],
    "/counts?name=views/a@1d&": lambda body: body["counts"]["views/a@1d"],
    "/counts?": lambda body: body["counts"]["views/a@1d"],
    "/counts?order=value&": lambda body: body["counts"]["views/a@1d"],
    "/counts?by=1&": lambda body: body["counts"]["views/*@1d"],
    "/sum?": lambda body: body["total"],
}


@pytest.fixture
def views(clock, node):
    """A node with 1 view today, 10 yesterday, 100 the day before, and 1,000 the day before that."""
    days = [[f"2027-01-{15 - age}", 10**age] for age in range(4)]
    assert node.post("/increments", json={"views/a@1d": days}).ok
    return node


@pytest.mark.parametrize(
    "period, total",
    [("last=2&ago=0", 11), ("last=2&ago=1", 110), ("last=1&ago=3", 1000), ("last=400&ago=1", 1110)],
)
def test_every_read_ends_that_many_windows_ago(views, period, total):
    for route, get_total in TOTALS_BY_ROUTE.items():
        assert get_total(views.get(route + period).json()) == total, route


def test_an_export_has_only_the_windows_of_the_period(views):
    assert views.get("/counts?format=csv&last=2&ago=1").text.splitlines()[1:] == [
        "views/a@1d,2027-01-13T00:00:00Z,100",
        "views/a@1d,2027-01-14T00:00:00Z,10",
    ]


def test_a_monthly_counter_goes_back_by_months(clock, node):
    node.post("/increments", json={"usage@1mo": [["2026-11", 1], ["2026-12", 20], [None, 300]]})
    body = node.get("/count/usage@1mo?last=1&ago=1").json()
    assert body["windows"] == [["2026-12-01T00:00:00Z", 20]]


def test_a_unique_counter_gives_the_union_of_the_period(clock, node):
    for day, members in {13: ["ann", "bob"], 14: ["bob", "cy"], 15: ["dee"]}.items():
        node.post(f"/increments?at=2027-01-{day}", json={"users@1d:unique": members})
    assert node.get("/count/users@1d:unique?last=2&ago=1").json()["count"] == 3
    assert node.get("/sum?last=2&ago=1").json()["total"] == 3


@pytest.mark.parametrize("period", ["last=401&ago=1", "last=1&ago=401", "last=4001&ago=4000"])
def test_a_period_that_reaches_expired_windows_is_refused(views, period):
    for route in [*TOTALS_BY_ROUTE, "/counts?format=csv&", "/sum?prefix=none/&window=1d&"]:
        assert get_problem(views.get(route + period)) == (400, "window-expired"), route


@pytest.mark.parametrize(
    "period",
    [
        "ago=1",
        "ago=0",
        "last=all&ago=1",
        "at=2027-01-14&ago=1",
        "from=2027-01-14&ago=1",
        "last=7&ago=-1",
        "last=7&ago=",
        "last=7&ago=4001",
    ],
)
def test_ago_needs_a_number_of_its_own_and_one_in_last(views, period):
    for route in TOTALS_BY_ROUTE:
        response = views.get(route + period)
        assert response.status_code == 400, route
        assert "ago" in response.json()["detail"], route


@pytest.mark.parametrize("grouping", [{}, {"by": 1}], ids=["counters", "groups"])
def test_a_listing_across_midnight_stays_with_its_period(clock, node, grouping):
    days = [["2027-01-14", 10], ["2027-01-15", 1]]
    node.post("/increments", json={"a@1d": days, "b@1d": days, "c@1d": days})
    query = {"last": 1, "ago": 1, "limit": 1, **grouping}

    pages = [node.get("/counts", params=query).json()]
    clock.set("2027-01-16T00:00:01+00:00")
    while start := pages[-1]["next"]:
        pages.append(node.get("/counts", params={**query, "start": start}).json())
    assert [page["counts"] for page in pages] == [{"a@1d": 10}, {"b@1d": 10}, {"c@1d": 10}]


def test_a_later_page_fails_if_the_period_has_expired_meanwhile(clock, node):
    node.post("/increments", json={name: [["2027-01-14", 1]] for name in ("a@1d", "b@1d")})
    query = {"last": 400, "ago": 1, "limit": 1}
    start = node.get("/counts", params=query).json()["next"]
    clock.set("2027-01-16T00:00:01+00:00")
    response = node.get("/counts", params={**query, "start": start})
    assert get_problem(response) == (400, "window-expired")


def test_a_listing_can_still_start_at_a_name(views):
    body = views.get("/counts?last=1&ago=1&start=views/a@24h").json()
    assert body == {"counts": {"views/a@1d": 10}, "next": None}
