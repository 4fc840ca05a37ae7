"""After a change of a meter's `period`, every read is right or raises."""

from datetime import UTC, datetime, timedelta

import pytest
from counter_client import Event, EventsRefused, Meter, Recorded, Refused

NOW = datetime.now(UTC)
LAST_DAY = NOW.replace(day=1, hour=12) - timedelta(days=1)  # of last month
FIRST_DAY = LAST_DAY.replace(day=1)
LAST_MONTH = f"{LAST_DAY:%Y-%m}"


@pytest.fixture
def meter(counter_node, connect):
    """A function that returns the same meter with some period."""
    counters = connect(counter_node)
    return lambda period: Meter(counters, "calls", period=period, durable=False)


def test_a_change_on_the_first_keeps_last_months_invoice(meter):
    meter("1mo").record(1, "acme", 900, time=NOW, at=LAST_DAY, user="alice")
    daily = meter("1d")
    daily.record(2, "acme", 5, time=NOW, user="bob")

    assert daily.usage(at=LAST_MONTH) == daily.usage("acme", at=LAST_MONTH) == {("acme",): 900}
    assert daily.active_users(at=LAST_MONTH) == {"acme": 1}
    assert daily.usage(at=NOW) == meter("1mo").usage(at=NOW) == {("acme",): 5}


@pytest.mark.parametrize("period", ["1mo", "1d"])
def test_a_month_in_which_the_period_has_changed_adds_up_both_parts(meter, period):
    meter("1mo").record(1, "acme", 900, time=NOW, at=FIRST_DAY, user="alice")
    meter("1d").record(2, "acme", 100, time=NOW, at=LAST_DAY, user="alice")

    assert meter(period).usage(at=LAST_MONTH) == {("acme",): 1000}
    assert meter(period).late_usage({("acme",): 900}, at=LAST_MONTH) == {("acme",): 100}
    with pytest.raises(ValueError, match="acme has users from before and after"):
        meter(period).active_users(at=LAST_MONTH)


def test_a_day_of_a_month_that_was_counted_as_a_whole_is_an_error(meter):
    meter("1mo").record(1, "acme", 900, time=NOW, at=FIRST_DAY, user="alice")
    for read in meter("1d").usage, meter("1d").active_users:
        with pytest.raises(ValueError, match=r"/acme/.*@1mo.* partly outside this period"):
            read(at=FIRST_DAY)


def test_a_period_whose_shorter_windows_have_expired_is_an_error(meter):
    meter("1h").record(1, "acme", 1, time=NOW)
    with pytest.raises(ValueError, match=r"as in meters/acme/calls@1h, .* expired"):
        meter("1mo").usage(at=LAST_MONTH)


def test_other_counters_under_the_meters_name_are_no_change_of_period(meter, counter_node, connect):
    connect(counter_node).increment_many({"calls/acme/cap@1d": 100, "calls/client-7@1h": 1})
    assert meter("1mo").record(1, "acme", 7, time=NOW, thresholds=[50]).crossed == []
    assert meter("1mo").usage(at=NOW) == meter("1mo").usage("acme", at=NOW) == {("acme",): 7}


def test_a_misspelled_customer_is_noticed_under_the_old_period(meter, counter_node, connect):
    meter("1mo").record(1, "org:7", 900, time=NOW, at=LAST_DAY)
    connect(counter_node).increment("calls/org%3A7/@1mo", 100, at=LAST_DAY)
    with pytest.raises(ValueError, match="spells the customer"):
        meter("1d").usage("org:7", at=LAST_MONTH)


def test_another_spelling_of_the_same_period_counts_nothing_twice(meter):
    meter("1d").record(1, "acme", 7, time=NOW, user="alice")
    assert meter("24h").usage(at=NOW) == {("acme",): 7}
    assert meter("24h").active_users(at=NOW) == {"acme": 1}
    assert meter("24h").record(2, "acme", 1, time=NOW, thresholds=[9]).total == 8


def test_a_threshold_ignores_what_was_recorded_with_another_period(meter):
    meter("1d").record(1, "acme", 600, time=NOW)
    result = meter("1mo").record(2, "acme", 600, time=NOW, thresholds=[1000])
    assert (result.total, result.crossed) == (600, [])


def test_a_late_event_with_thresholds_succeeds_after_a_change_of_period(meter):
    meter("1mo").record(1, "acme", 900, time=NOW, at=LAST_DAY)
    result = meter("1d").record(2, "acme", 5, time=NOW, at=LAST_DAY, cost=7, thresholds=[1000])
    assert result == Recorded(total=5, balance=-7, crossed=[])


def test_a_time_that_spans_several_periods_gets_advice_that_suits_a_meter(meter):
    """The node also advises `from` and `to`, which a meter lacks."""
    weekly = meter("1w")
    advice = "spans several windows of 1w; give an exact time$"
    with pytest.raises(Refused, match=advice):
        weekly.usage(at=LAST_MONTH)
    with pytest.raises(Refused, match=advice):
        weekly.record(1, "acme", 5, time=NOW, at=LAST_MONTH)
    with pytest.raises(EventsRefused, match=advice):
        weekly.record_many([Event(1, "acme", 5, time=NOW, at=LAST_MONTH)])
