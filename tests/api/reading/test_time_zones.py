"""--time-zone makes days, weeks and months local, in every request and response."""

import pytest

LOS_ANGELES = "America/Los_Angeles"


@pytest.fixture
def node(clock, start_node):
    """A node in Los Angeles at 23:00 on 31 December 2026, when it is January in UTC."""
    clock.set("2026-12-31T23:00:00-08:00")
    return start_node(time_zone=LOS_ANGELES)


def test_node_tells_its_time_and_zone(clock, node):
    assert node.get("/time").json() == {
        "time": clock.now,
        "local": "2026-12-31T23:00:00-08:00",
        "time_zone": LOS_ANGELES,
    }
    assert node.get("/peers").json()["self"]["time_zone"] == LOS_ANGELES


@pytest.mark.parametrize(
    "width, start",
    [
        ("1h", "2026-12-31T23:00:00-08:00"),
        ("6h", "2026-12-31T22:00:00-08:00"),  # hours are aligned to UTC
        ("1d", "2026-12-31T00:00:00-08:00"),
        ("1w", "2026-12-28T00:00:00-08:00"),
        ("1mo", "2026-12-01T00:00:00-08:00"),
    ],
)
def test_current_window_starts_at_a_local_time(node, width, start):
    assert node.get(f"/count/a@{width}").json()["window"]["start"] == start


def test_a_new_day_begins_at_local_midnight(clock, node):
    node.post("/increment/a@1d?amount=5")
    clock.set("2026-12-31T23:59:59-08:00")
    assert node.count("a@1d") == 5
    clock.now += 1
    node.post("/increment/a@1d")
    expected = [["2026-12-31T00:00:00-08:00", 5], ["2027-01-01T00:00:00-08:00", 1]]
    for path in ("/count/a@1d", "/sum"):
        assert node.get(f"{path}?last=2").json()["windows"] == expected


@pytest.mark.parametrize(
    "at, start",
    [
        ("2026-12-24", "2026-12-24T00:00:00-08:00"),
        ("2026-12-24T07:59:59Z", "2026-12-23T00:00:00-08:00"),
        ("2026-12-24T08:00:00Z", "2026-12-24T00:00:00-08:00"),
        ("2026-07-01T07:00:00Z", "2026-07-01T00:00:00-07:00"),
    ],
)
def test_late_event_is_counted_and_exported_in_its_local_day(node, at, start):
    node.post(f"/increment/a@1d?at={at}")
    node.post("/increments", json={"a@1d": [[at, 1]]})
    assert node.get("/counts?format=csv").text == f"name,start,count\na@1d,{start},2\n"
    local_date, _, _ = start.partition("T")
    assert node.get(f"/count/a@1d?at={local_date}").json()["count"] == 2


def test_a_period_must_start_at_local_midnight(node):
    detail = node.get("/count/a@1d?from=2026-12-24T00:00:00Z").json()["detail"]
    assert "use 2026-12-23T00:00:00-08:00 or 2026-12-24T00:00:00-08:00" in detail


def test_an_export_from_another_zone_cannot_be_set(node):
    from_utc = {"a@1d": [["2026-12-24T00:00:00Z", 7]]}
    from_los_angeles = {"a@1d": [["2026-12-24T00:00:00-08:00", 7]]}
    assert node.post("/increments?mode=set", json=from_utc).status_code == 400
    assert node.post("/increments?mode=set", json=from_los_angeles).status_code == 200
    assert node.get("/sum?last=all").json()["total"] == 7


@pytest.mark.parametrize(
    "zone, start, hours",
    [
        (LOS_ANGELES, "2026-03-08T00:00:00-08:00", 23),
        (LOS_ANGELES, "2026-11-01T00:00:00-07:00", 25),
        ("America/Havana", "2026-03-08T01:00:00-04:00", 23),  # midnight is skipped
        ("America/Havana", "2026-11-01T00:00:00-04:00", 25),  # midnight is repeated
        ("Australia/Lord_Howe", "2026-10-04T00:00:00+10:30", 23.5),
    ],
)
def test_a_day_on_which_the_clocks_change_has_its_true_length(
    clock, start_node, zone, start, hours
):
    clock.set(start)
    node = start_node(time_zone=zone)
    seconds = int(hours * 3600)

    node.post("/increment/quota@1d")
    assert node.post("/increment/quota@1d?max=1").headers["Retry-After"] == str(seconds)

    day_start = clock.now
    day_end = day_start + seconds
    for moment in (day_start - 1, day_start, day_end - 1, day_end):
        clock.now = moment
        node.post("/increment/a@1d")

    local_date, _, _ = start.partition("T")
    day = node.get(f"/count/a@1d?at={local_date}").json()
    assert day["count"] == 2
    assert day["window"] == {"start": start, "seconds": seconds}
    three_days = node.get("/sum?prefix=a&last=3").json()["windows"]
    assert [count for _start, count in three_days] == [1, 2, 1]


def test_the_repeated_hour_is_two_windows(clock, node):
    clock.set("2026-11-02T12:00:00-08:00")
    windows = node.get("/count/a@1h?from=2026-11-01&to=2026-11-02").json()["windows"]
    assert len(windows) == 25
    assert windows[1:3] == [["2026-11-01T01:00:00-07:00", 0], ["2026-11-01T01:00:00-08:00", 0]]
