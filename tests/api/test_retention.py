"""Reports after a counter's KEEP has been raised."""

import pytest

from counter.crdt.containers import Interval
from counter.crdt.windows import DAY_S
from counter.reports.totals import Period, Report, describe_series
from counter.store import CounterStore
from counter.store.writes import WriteOptions
from tests.helpers import send_changes, stored, wait_until


def on_day(day):
    return day * DAY_S + 3600


@pytest.fixture
def store():
    """700 views on day 100 that are kept for 60 days, and 3 on day 150 that are kept for 400."""
    store = CounterStore()
    store.increment("views@1d:60", 700, on_day(100))
    store.increment("views@1d:400", 3, on_day(150))
    return store


def read(store, day, period):
    """Return a period's total and whether it is incomplete, which all reads must agree on."""
    now = on_day(day)
    store.expiry.run(Interval(until=now), store.vector())
    report = Report(store.copy_counters(), None, period, now)
    single = describe_series(store.copy_series("views@1d"), period, now)
    assert single["total"] == report.sum()["total"]
    assert single.get("incomplete", 0) == report.count_incomplete()
    return single["total"], "incomplete" in single


def test_a_period_is_incomplete_while_it_includes_an_expired_window(store):
    assert read(store, 155, Period(last=60)) == (703, False)
    assert read(store, 170, Period(last=90)) == (3, True)
    assert read(store, 170, Period(last=70)) == (3, False)


def test_a_period_is_incomplete_if_windows_expired_before_the_raise():
    store = CounterStore()
    for day in range(100, 200):
        store.increment("views@1d:60", 1, on_day(day))
        store.expiry.run(Interval(until=on_day(day)), store.vector())
    store.increment("views@1d:400", 1, on_day(199))
    assert read(store, 199, Period(last=90)) == (62, True)


def test_a_node_that_joins_later_knows_what_is_incomplete(store):
    read(store, 170, Period(last=90))
    newcomer = CounterStore()
    send_changes(store, newcomer)
    assert read(newcomer, 170, Period(last=90)) == (3, True)


def test_an_export_without_a_period_is_incomplete_once_a_window_has_expired(store):
    for day, incomplete in [(160, 0), (161, 1)]:
        report = Report(store.copy_counters(), None, None, on_day(day))
        assert report.count_incomplete() == incomplete


def test_an_expired_window_is_removed_when_the_longer_keep_would_end(store):
    assert read(store, 501, Period(last=401)) == (3, False)
    assert stored(store) == {"views@1d:400/150": 3}


def test_setting_a_window_extends_it(store):
    store.resets.reset("views@1d", 700, on_day(150), options=WriteOptions(at=on_day(100)))
    assert read(store, 170, Period(last=90)) == (703, False)


def test_raising_keep_logs_a_warning(node, caplog):
    node.post("/increment/views@1d:60")
    node.post("/increment/views@1d:400")
    wait_until(lambda: "KEEP was raised" in caplog.text)
    assert "counters=1 example=views@1d" in caplog.text
