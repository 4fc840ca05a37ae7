"""Charts whose bars are weeks or months, although the counters have shorter windows."""

from datetime import date, timedelta

import pytest

from tests.helpers import wait_until

pytestmark = pytest.mark.heavy

TODAY = date(2026, 12, 15)  # a Tuesday


@pytest.fixture
def node(start_at):
    """A node with 1,000 views on each of the last 380 days."""
    node = start_at(f"{TODAY}T12:00+00:00")
    days = [(str(TODAY - timedelta(age)), 1000) for age in range(380)]
    node.post("/increments", json={"views@1d": days}).raise_for_status()
    return node


def read_bars(page, title="views"):
    return page.read_cards()[title]["bars"]


def test_year_has_a_bar_for_each_month(page, node, axe):
    page.open(node, "period=12-months&counter=views@1d")
    bars = read_bars(page)
    assert bars[:2] == ["January 2026: 31,000", "February 2026: 28,000"]
    assert bars[11:] == ["1–15 Dec 2026, so far: 15,000"]
    assert page.read_all(".gridlines span") == ["0", "10K", "20K", "30K", "40K"]
    assert page.read_all(".ticks span")[0] == "Jan 2026"
    page.check_layouts(axe)


def test_quarter_has_a_bar_for_each_week_and_marks_partial_ones(page, node):
    page.open(node, "period=2026-07-01..2026-09-30")
    first, second, *_, last = read_bars(page)
    assert first == "1–5 Jul 2026, part of a week: 5,000"
    assert second == "6–12 Jul 2026: 7,000"
    assert last == "28–30 Sept 2026, part of a week: 3,000"
    assert len(page.read_all(".bars .partial")) == 2


def test_chosen_interval_is_kept_in_the_url(page, node):
    page.open(node, "period=last-month")
    assert len(read_bars(page)) == 30
    page.click("#interval option", "By week")
    wait_until(lambda: len(read_bars(page)) == 6)

    page.open_url(page.browser.current_url)
    assert (page.find("#interval").get_attribute("value"), len(read_bars(page))) == ("week", 6)


def test_weeks_are_not_grouped_into_months_that_would_split_them(page, node):
    node.post("/increment/orders@1w?at=2026-11-30").raise_for_status()
    page.open(node, "period=12-months&interval=month")
    assert "30 Nov–6 Dec 2026: 1" in read_bars(page, "orders")


def test_unique_counts_are_grouped_only_on_request_and_never_added_up(page, node):
    for day, members in [("10-31", "ab"), ("11-01", "ab"), ("11-30", "bc"), ("12-01", "d")]:
        body = {"people@1d:unique": list(members)}
        node.post(f"/increments?at=2026-{day}", json=body).raise_for_status()

    page.open(node, "period=12-months")
    assert "30 Nov 2026: 2" in read_bars(page, "people")
    page.open(node, "period=12-months&interval=month")
    assert [bar.split()[-1] for bar in read_bars(page, "people")[-4:]] == ["0", "2", "3", "1"]


@pytest.mark.parametrize(
    "zone, ticks",
    [
        ("UTC", ["11 Dec", "12 Dec", "13 Dec", "14 Dec"]),
        ("Asia/Kolkata", ["23:30 10 Dec", "23:30 12 Dec"]),
    ],
)
def test_hours_of_several_days_have_dates_on_the_axis(page, start_at, axe, zone, ticks):
    node = start_at(f"{TODAY}T12:00+00:00", time_zone=zone)
    node.post("/increment/calls@1h?at=2026-12-12T12:00:00Z").raise_for_status()
    node.post("/increment/orders@1h?at=2026-12-12T12:00:00Z").raise_for_status()
    page.open(node, "period=2026-12-11..2026-12-14")
    labels = [" ".join(label.split()) for label in page.read_all(".ticks span")]
    assert labels == 2 * ticks
    page.check_layouts(axe)
