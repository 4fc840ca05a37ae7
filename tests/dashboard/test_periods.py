"""Changes against the previous period, local days, and the grouping of long periods."""

import time
from datetime import date, datetime, timedelta

import pytest

from tests.helpers import run_node, wait_until

pytestmark = pytest.mark.heavy


@pytest.fixture
def start_at(monkeypatch, start_node):
    """A function that sets the clock to a time in UTC, and starts a node with some options."""

    def start(text, **options):
        real_time = time.time
        offset = datetime.fromisoformat(f"{text}+00:00").timestamp() - real_time()
        monkeypatch.setattr(time, "time", lambda: real_time() + offset)
        return start_node(**options)

    return start


def count(node, name, amounts_by_time):
    for at, amount in amounts_by_time.items():
        node.post(f"/increment/{name}?at={at}&amount={amount}").raise_for_status()


def one_a_day(last_day, days):
    return {date.fromisoformat(last_day) - timedelta(days=n): 1 for n in range(days)}


def count_every(seconds, node, name, times):
    """Add 1 to a counter's current window, and to those before it."""
    entries = [[int(time.time()) - seconds * n, 1] for n in range(times)]
    assert node.post("/increments", json={name: entries}).ok


# Changes.


@pytest.mark.parametrize(
    "period, change, after, before",
    [
        ("this-week", "↑ 100%", "4 (14–15 Dec)", "2 (7–8 Dec)"),
        ("7-days", "↑ 33%", "8 (10–15 Dec)", "6 (3–8 Dec)"),
        ("this-month", "↑ 13%", "17 (1–15 Dec)", "15 (1–15 Nov)"),
        ("last-month", "No change", "30 (1–30 Nov)", "30 (2–31 Oct)"),
    ],
)
def test_change_compares_as_many_finished_days(page, start_at, period, change, after, before):
    node = start_at("2026-12-16T08:00")  # a Wednesday
    count(node, "views@1d", one_a_day("2026-12-15", 80))
    count(node, "views@1d", {"2026-12-15": 2, "2026-12-16": 500})
    page.open(node, f"prefix=views&period={period}")
    text = page.read("#summary .change").replace(" 2026", "").replace(" – ", "–")
    assert text.startswith(f"{change} vs. {before.partition(' ')[2].strip('()')} ")
    assert text.endswith(f"{after} vs. {before}")


def test_month_that_is_longer_than_the_last_names_the_dates_compared(page, start_at):
    node = start_at("2027-03-31T08:00")
    count(node, "views@1d", one_a_day("2027-03-31", 70))
    page.open(node, "period=this-month")
    assert page.read_tiles(".change") == ["views No change vs. 30 Jan – 28 Feb 2027"]


def test_first_day_of_counting_has_no_change(page, node):
    node.post("/increment/views@1d?amount=21")
    page.open(node)
    assert page.read_tiles(".change") == ["views"]


def test_today_is_compared_with_the_same_hours_yesterday(page, start_at):
    node = start_at("2026-12-16T08:30")
    count(node, "errors@1h", {"2026-12-15T07:00:00Z": 4, "2026-12-15T08:00:00Z": 100})
    count(node, "errors@1h", {"2026-12-16T07:00:00Z": 3, "2026-12-16T08:00:00Z": 50})
    page.open(node)
    [change] = page.read_tiles(".change")
    assert change.replace(" – ", "–") == "errors ↓ 25% vs. 15 Dec 2026, 00:00–08:00"


def test_running_month_gets_no_percentage(page, start_at):
    node = start_at("2026-12-02T08:00")
    count(node, "tokens@1mo", {"2026-11": 3000, "2026-12": 200})
    page.open(node)
    assert page.read_tiles(".change") == ["tokens Previous month: 3,000"]


def test_change_is_left_out_if_any_history_is_too_short(page, start_at):
    node = start_at("2026-12-16T08:00", keep=["all/@1d=59", "none/@1d=58", "some/b@1d=40"])
    names = ["all/a@1d", "none/a@1d", "some/a@1d", "some/b@1d"]
    node.post("/increments?at=2026-12-15", json=dict.fromkeys(names, 1))
    page.open(node)
    assert page.read_tiles(".change") == [
        "all/ ↑ from 0 vs. 18 Oct – 15 Nov 2026",
        "none/ No comparison: retention is too short",
        "some/ No comparison: retention is too short",
    ]


def test_days_deleted_before_keep_was_raised_are_not_zero(page, noon, start_node, tmp_path):
    data = str(tmp_path / "data")
    with run_node(data=data) as node:
        count(node, "views/old@1d", {"2026-09-01": 100})
        count(node, "views/new@1d", {"2026-08-31": 7, "2026-12-15": 5})
        node.post("/increment/orders?amount=2")
    with run_node(data=data, keep=["views/old@1d=3"]) as node:
        wait_until(lambda: node.app.store.usage().counters == 2)

    node = start_node(data=data)
    page.open(node, "period=2026-08-31..2026-09-01")
    assert page.read_tiles() == ["orders 2", "views/ –"]
    assert page.read(".notes").startswith("This period is no longer available.")
    page.click("#presets a", "12 months")
    page.wait_for_tiles("orders 2", "views/ 5")
    assert page.read(".notes").startswith("Counts are kept only since")


# The cluster's time zone.


@pytest.mark.parametrize(
    "zone, now, today",
    [
        ("America/Los_Angeles", "2026-12-01T03:00", "30 Nov 2026"),
        ("Australia/Sydney", "2026-11-30T23:00", "1 Dec 2026"),
        ("Asia/Kolkata", "2026-11-30T18:20", "30 Nov 2026"),
        ("Asia/Kolkata", "2026-11-30T18:40", "1 Dec 2026"),
        ("America/Santiago", "2026-09-06T12:00", "6 Sept 2026"),  # the clocks skip midnight
    ],
)
def test_today_is_that_of_the_cluster(page, start_at, zone, now, today):
    node = start_at(now, time_zone=zone)
    node.post("/increment/views@1d?amount=4711")
    count(node, "views@1d", {int(time.time()) - 86400: 1000})
    page.open(node, "period=today")
    assert page.read_tiles() == ["views 4,711"]
    assert page.read_tiles(".when") == [f"views {today}, so far"]
    assert page.read_tiles(".change") == ["views Previous day: 1,000"]
    assert page.read_all(".notes") == []
    assert page.read("#zone") == f"Time zone: {zone}"


def test_weeks_and_months_are_those_of_the_cluster(page, start_at, axe):
    node = start_at("2027-02-01T03:00", time_zone="America/Los_Angeles")  # still Sunday there
    node.post("/increments", json={"days@1d": 1, "months@1mo": 2, "weeks@1w": 3})
    page.open(node, "period=this-week")
    assert [text.replace(" – ", "–") for text in page.read_tiles(".when")] == [
        "days 25–31 Jan 2027, so far",
        "months January 2027, so far",
        "weeks 25–31 Jan 2027, so far",
    ]
    assert page.read_tiles() == ["days 1", "months 2", "weeks 3"]
    page.check_layouts(axe)


@pytest.mark.parametrize(
    "zone, day, hours",
    [
        ("America/Los_Angeles", "2026-11-01", 25),
        ("Australia/Sydney", "2026-10-04", 23),
        ("America/Santiago", "2026-09-06", 23),  # the clocks skip midnight
        ("America/Havana", "2026-11-01", 25),  # midnight comes twice
    ],
)
def test_hours_follow_the_local_day(page, start_at, zone, day, hours):
    node = start_at(f"{date.fromisoformat(day) + timedelta(days=2)}T00:30", time_zone=zone)
    count_every(3600, node, "errors@1h", times=100)
    page.open(node, f"prefix=errors&period={day}..{day}")
    assert page.read("#total") == str(hours)
    assert page.read_all(".notes") == []
    assert len(page.read_bars()) == len(page.download()[1:]) == hours
    page.click("#presets a", "7 days")
    page.wait_for_total(100)
    assert page.read_bars()[-2 if zone.startswith("America") else -3].endswith(f": {hours}")


def test_hour_that_comes_twice_has_two_bars(page, start_at):
    node = start_at("2026-11-01T20:05", time_zone="America/Los_Angeles", keep=["@10m=200"])
    count_every(600, node, "errors@10m", times=100)
    page.open(node, "errors")
    assert [label.split()[-1] for label in page.read_bars()] == [*"6" * 13, "1"]


def test_hours_that_cross_midnight_in_a_half_hour_zone_are_pointed_out(page, start_at):
    node = start_at("2026-12-16T08:10", time_zone="Asia/Kolkata")
    count_every(3600, node, "errors@1h", times=48)
    count_every(1800, node, "visits@30m", times=48)
    page.open(node, "period=today")
    assert page.read_tiles() == ["errors 15", "visits 28"]
    assert page.read_tiles(".when") == [
        "errors Since 15 Dec 2026, 23:30",
        "visits Since 16 Dec 2026, 00:00",
    ]
    assert page.read_all(".notes") == [
        "Rounded to whole hours, so this covers more than you chose."
    ]


def test_local_day_is_set_and_downloaded(page, start_at):
    node = start_at("2026-12-15T23:00", time_zone="Australia/Sydney")
    node.post("/increment/views@1d")
    page.open(node, "prefix=views&period=7-days")
    page.edit(".set")
    page.click("dialog option", "15 Dec")
    page.find("dialog input").send_keys("7")
    page.click(".confirm")
    page.wait_for_total(8)
    assert page.download() == [
        "name,start,count",
        "views@1d,2026-12-15T00:00:00+11:00,7",
        "views@1d,2026-12-16T00:00:00+11:00,1",
    ]
    assert (page.downloads / "views_2026-12-10_2026-12-16.csv").exists()


# Long periods.


def test_long_periods_are_grouped_by_week_or_month(page, start_at):
    node = start_at("2026-12-16T08:00")
    count(node, "views@1d", one_a_day("2026-12-16", 120))
    page.open(node, "prefix=views&period=12-months")
    totals = [label.split()[-1] for label in page.read_bars()]
    assert totals == [*"0000000", "13", "30", "31", "30", "16"]
    page.open(node, "prefix=views&period=2026-09-01..2026-11-30")
    assert page.read("#summary .title") == "Per week Partial"
    assert [label.split()[-1] for label in page.read_bars()] == ["6", *"7" * 12, "1"]
