"""The `Counters` API, against a real node."""

import time
from datetime import UTC, datetime, timedelta

import pytest
from counter_client import (
    Meter,
    OutOfBounds,
    Refused,
    Row,
)
from scripted_node import COUNTED, response

pytestmark = pytest.mark.quick


def test_writes_return_the_new_values(counters):
    assert counters.increment("writes", 5) == 5
    assert counters.increment_many({"writes": 1, "writes/ü": 2}) == {"writes": 6, "writes/ü": 2}
    assert counters.reset("writes", 9) == 9
    assert counters.count("writes", after=counters.delete("writes").id) == 0
    assert counters.count("writes/ü") == 2


def test_key_counts_once(counters):
    assert not counters.increment("keyed", 5, key="once").replayed
    retry = counters.increment("keyed", 5, key="once")
    assert (retry, retry.replayed) == (5, True)
    with pytest.raises(Refused):
        counters.increment("keyed", 6, key="once")


def test_empty_key_is_not_sent(scripted_node, connect):
    node = scripted_node(COUNTED)
    connect(node).increment(key="")
    assert node.keys == [None]


def test_key_is_rejected_once_it_is_older_than_its_ttl(counters):
    old_key = {"key": "old", "key_time": time.time() - 7200}
    with pytest.raises(Refused) as caught:
        counters.increment("late", **old_key)
    assert caught.value.type == "/problems/key-too-old"
    assert counters.increment("late", **old_key, key_ttl=86_400.0) == 1


def test_values_beyond_the_precision_of_a_float_are_exact(counters):
    assert [counters.increment("large", 2**53 - 1) for _ in range(3)][-1] == 3 * (2**53 - 1)


def test_rows_have_their_own_times_and_fail_one_by_one(counters):
    today = counters.current_window("rows@1d").start
    rows = [Row("rows@1d", today - timedelta(1), 1), Row("rows@1d", today, 2)]
    too_old = Row("rows@1d", "2001-01-01", 4)
    assert [row for row, _ in counters.write_rows([too_old, *rows]).rejected] == [too_old]
    window = counters.current_window("rows@1d")
    assert (window.previous_amount, window.amount) == (1, 2)
    assert window.ends_at == today.timestamp() + 86_400


def test_watch_yields_the_value_and_its_changes(counters):
    values = counters.watch("watched")
    for total in (0, 3, 6):
        assert next(values) == total
        counters.increment("watched", 3)
    values.close()


def test_watch_fails_over(scripted_node, connect, monkeypatch):
    monkeypatch.setattr("counter_client.client.RECONNECT_DELAY_S", 0)
    head = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close\r\n\r\n"
    cut_short = head + b'data: {"count": 7}\n\n:\n\ndata: {"count": 8}\n\ndata: {"co'
    first = scripted_node(COUNTED, cut_short, response(503))
    eight = response(200, {"name": "x", "count": 8})
    second = scripted_node(eight, head + b'data: {"count": 9}\n\n')
    values = connect(first, second).watch("x")
    assert [next(values) for _ in range(3)] == [7, 8, 9]
    values.close()


def test_timeout_may_exceed_the_servers_maximum_wait(shared_node, connect):
    counters = connect(shared_node, timeout=150, deadline=150)
    assert counters.increment("patient") == 1
    assert counters.count("patient") == 1


@pytest.mark.parametrize(
    "method, argument",
    [
        ("increment", "ttl"),
        ("increment_many", {"ttl": 1}),
        ("write_rows", [Row("ttl", None, 1)]),
        ("reset", "ttl"),
        ("delete", "ttl"),
    ],
)
def test_every_write_sends_the_ttl_of_its_key(counters, method, argument):
    with pytest.raises(Refused, match="from 60"):
        getattr(counters, method)(argument, key="too-short", key_ttl=59)


def test_bounds(counters):
    assert counters.increment("quota@1mo", 5, max=5) == 5
    assert counters.increment("quota@1mo", 0, max=5) == 5
    with pytest.raises(OutOfBounds) as caught:
        counters.increment("quota@1mo", 1, max=5)
    assert caught.value.count == 5
    assert 0 < caught.value.retry_after <= 31 * 86_400


@pytest.mark.parametrize("name", ["late@1d", "late@1w", "late@1mo"])
def test_late_event_counts_in_its_own_window(counters, name):
    [(start, _)] = counters.windows(name, last=1)
    counters.increment(name, 2, at=start - timedelta(microseconds=1))
    counters.increment_many({name: 3}, at=start.timestamp())
    assert [count for _, count in counters.windows(name, last=2)] == [2, 3]


def test_count_many_reads_the_given_names(counters):
    counters.increment_many({"many/a&b=c@12mo": 2, "many/%40ann@12mo": 3})
    counts = {"many/a&b=c@12mo": 2, "many/%40ann@12mo": 3, "many/none@12mo": 0}
    assert counters.count_many(counts, last=2, fresh=True) == counts
    assert counters.count_many([]) == {}
    with pytest.raises(TypeError):
        counters.count_many("many/one")


@pytest.mark.parametrize(
    "options, acks",
    [
        ({}, None),
        ({"durable": True}, None),
        ({"strict": True}, None),
        ({"acks": 0}, "1"),
        ({"acks": 1}, "1"),
        ({"acks": 2}, "2"),
    ],
    ids=str,
)
def test_a_reset_has_acks_only_if_its_caller_gives_them(scripted_node, connect, options, acks):
    """With acks=1, a node skips the wait that makes the later of two resets win."""
    node = scripted_node(COUNTED)
    counters = connect(node)
    counters.reset("x", **options)
    large_batch = [Row(f"x/{number}", None, 1) for number in range(1000)]
    counters.write_rows(large_batch, replace=True, **options)
    assert [request.query.get("acks") for request in node.requests] == [acks, acks]


def test_an_increment_that_needs_one_node_is_a_plain_write(scripted_node, connect):
    """A token with the permission `count` may send no options."""
    node = scripted_node(COUNTED)
    connect(node).increment("x", acks=1)
    assert "acks" not in node.requests[0].query


def test_a_buffer_and_a_meter_that_need_one_node_send_plain_writes(scripted_node, connect):
    node = scripted_node(COUNTED)
    counters = connect(node)
    with counters.buffer() as buffer:
        buffer.add("x")
    assert node.requests[-1].query == {}

    node = scripted_node(response(200, {"counts": {"credit/acme/balance": 5}}))
    meter = Meter(connect(node), "tokens", durable=False)
    meter.add_credit("payment-1", "acme", 5, time=datetime.now(UTC))
    assert node.requests[-1].query == {}


@pytest.mark.parametrize("by, later_limit", [(None, "1000"), (2, "100000")])
def test_only_later_pages_of_groups_are_large(scripted_node, connect, by, later_limit):
    cursors = {"a": "b", "b": "c", "c": None}
    pages = [response(200, {"counts": {name: 1}, "next": cursors[name]}) for name in cursors]
    node = scripted_node(*pages)
    assert list(connect(node).counts(by=by)) == [("a", 1), ("b", 1), ("c", 1)]
    limits = [request.query["limit"] for request in node.requests]
    assert limits == ["1000", later_limit, later_limit]


def test_counts_yields_every_group_once(counters):
    for first in range(0, 2500, 500):
        counters.increment_many({f"groups/{n:04}/x": n + 1 for n in range(first, first + 500)})
    assert [count for _, count in counters.counts("groups/", by=2)] == list(range(1, 2501))


def test_ago_leaves_out_the_latest_windows(counters):
    today = counters.today()
    for days, members in enumerate([["ann"], ["bob", "cy"], ["cy", "dee"]]):
        amounts = {"complete/a@1d": 10**days, "complete-users@1d:unique": members}
        counters.increment_many(amounts, at=today - timedelta(days))

    period = {"last": 2, "ago": 1}
    assert counters.count("complete/a@1d", **period) == 110
    assert counters.count("complete-users@1d:unique", **period) == 3
    assert [count for _start, count in counters.windows("complete/a@1d", **period)] == [100, 10]
    assert dict(counters.counts("complete/", **period)) == {"complete/a@1d": 110}
    with pytest.raises(Refused, match="`ago` requires a number"):
        counters.windows("complete/a@1d", ago=1)


@pytest.mark.parametrize("search", ["Pricing", "", None])
@pytest.mark.parametrize("report", ["top", "counts", "sum", "rows", "export", "export_in_pieces"])
def test_every_report_sends_its_search(scripted_node, connect, report, search):
    """An empty search usually comes from an unset variable. Dropping it would select everything."""
    node = scripted_node(response(400))
    with pytest.raises(Refused):
        list(getattr(connect(node), report)("views/", search=search))
    assert node.requests[0].query.get("search") == search
