"""Changes against the previous period, time zones, and the grouping of long periods."""

import time
from datetime import date, datetime, timedelta

import pytest

pytestmark = pytest.mark.heavy


@pytest.fixture
def start_at(monkeypatch, request):
    """A function that sets the clock to a time in UTC, and returns a node."""

    def start(text):
        real_time = time.time
        offset = datetime.fromisoformat(f"{text}+00:00").timestamp() - real_time()
        monkeypatch.setattr(time, "time", lambda: real_time() + offset)
        return request.getfixturevalue("node")

    return start


def count(node, name, amounts_by_time):
    for at, amount in amounts_by_time.items():
        node.post(f"/increment/{name}?at={at}&amount={amount}").raise_for_status()


def one_a_day(last_day, days):
    return {date.fromisoformat(last_day) - timedelta(days=n): 1 for n in range(days)}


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
    count(node, "views@1d:400", one_a_day("2026-12-15", 80))
    count(node, "views@1d", {"2026-12-15": 2, "2026-12-16": 500})
    page.open(node, f"prefix=views&period={period}")
    text = page.read("#summary .change").replace(" 2026", "").replace(" – ", "–")
    assert text.startswith(f"{change} vs. {before.partition(' ')[2].strip('()')} ")
    assert text.endswith(f"{after} vs. {before}")


def test_month_that_is_longer_than_the_last_names_the_dates_compared(page, start_at):
    node = start_at("2027-03-31T08:00")
    count(node, "views@1d:400", one_a_day("2027-03-31", 70))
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
    node = start_at("2026-12-16T08:00")
    names = ["all/a@1d:59", "none/a@1d:58", "some/a@1d:400", "some/b@1d:40"]
    node.post("/increments?at=2026-12-15", json=dict.fromkeys(names, 1))
    page.open(node)
    assert page.read_tiles(".change") == [
        "all/ ↑ from 0 vs. 18 Oct – 15 Nov 2026",
        "none/ No comparison: retention is too short",
        "some/ No comparison: retention is too short",
    ]


# Time zones.


def test_morning_in_sydney_is_not_hidden(page, start_at, axe):
    node = start_at("2026-12-15T23:00")
    count(node, "views/home@1d:400", {"2026-12-15": 1000, "2026-12-16": 4711})
    page.set_zone("Australia/Sydney")
    page.open(node)
    assert page.read_tiles() == ["views/ 5,711"]
    page.open(node, "prefix=views/&period=today")
    page.wait_for_total(1000)
    assert page.read(".notes").endswith("Its 4,711 is not included.")
    assert page.read_bars()[-1] == "16 Dec 2026, so far: 4,711"
    page.check_layouts(axe)
    page.click("#zones a", "Sydney")
    page.wait_for_total(4711)


def test_evening_in_los_angeles_is_today_in_a_shared_link(page, start_at):
    node = start_at("2026-12-16T03:00")
    count(node, "views@1d:400", {"2026-12-15": 4711})
    page.set_zone("America/Los_Angeles")
    page.open(node, "prefix=views&period=today")
    assert page.read(".notes").startswith("It is still 15 Dec 2026 in Los Angeles time.")
    page.click("#zones a", "Los Angeles")
    page.wait_for_total(4711)
    page.set_zone("Asia/Tokyo")
    page.browser.refresh()
    page.wait_for_total(4711)
    assert page.read_all("#zones a") == ["UTC", "Tokyo time", "Los Angeles time"]


@pytest.mark.parametrize(
    "zone, day, hours",
    [
        ("America/Los_Angeles", "2026-11-01", 25),
        ("Australia/Sydney", "2026-10-04", 23),
        ("America/Santiago", "2026-09-06", 23),  # the clocks skip midnight
        ("No/Such_Zone", "2026-11-01", 24),
    ],
)
def test_hours_follow_the_local_day(page, start_at, zone, day, hours):
    node = start_at(f"{date.fromisoformat(day) + timedelta(days=2)}T00:30")
    count(node, "errors@1h:100", {int(time.time()) - 3600 * n: 1 for n in range(72)})
    page.open(node, f"prefix=errors&period={day}..{day}&tz={zone}")
    assert page.read("#total") == str(hours)


# Long periods.


def test_long_periods_are_grouped_by_week_or_month(page, start_at):
    node = start_at("2026-12-16T08:00")
    count(node, "views@1d:400", one_a_day("2026-12-16", 120))
    page.open(node, "prefix=views&period=12-months")
    totals = [label.split()[-1] for label in page.read_bars()]
    assert totals == [*"0000000", "13", "30", "31", "30", "16"]
    page.open(node, "prefix=views&period=2026-09-01..2026-11-30")
    assert page.read("#summary .title") == "Per week Partial"
    assert [label.split()[-1] for label in page.read_bars()] == ["6", *"7" * 12, "1"]
