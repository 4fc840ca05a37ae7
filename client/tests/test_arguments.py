"""An argument of an unexpected type either does what was meant, or fails at once."""

import enum
import math
import uuid
from collections import UserString
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import pytest
from counter_client import Counters, MemberRow, Meter, Refused, Row

from tests.helpers import wait_until

pytestmark = pytest.mark.quick


def to_enum(value):
    """Return a member of an enum such as `class Choice(str, Enum)`, which prints as its name."""
    return enum.Enum("Choice", {"ONE": value}, type=type(value)).ONE


def test_an_enum_reads_the_counter_that_it_has_written(counters):
    name = to_enum("chosen")
    counters.increment(name, to_enum(3))
    assert counters.count_many([name]) == {"chosen": 3}
    assert counters.top(name) == counters.top(match=name) == [("chosen", 3)]


@pytest.mark.parametrize("name", [0, uuid.UUID(int=1)])
def test_an_id_selects_only_the_counters_that_begin_with_it(counters, name):
    counters.increment_many({str(name): 1, "unselected": 1})
    assert counters.count_many([name]) == {str(name): 1}
    assert all(found.startswith(str(name)) for found, _ in counters.counts(name))


@pytest.mark.parametrize("name", [None, math.nan, b"a", ("a",), enum.Enum("Plain", "A").A])
def test_the_description_of_a_value_is_not_taken_for_a_name(counters, name):
    with pytest.raises(TypeError, match="`name`"):
        counters.count_many([name])
    with pytest.raises(TypeError, match="`name`"):
        counters.increment_many({name: 1})
    with pytest.raises(TypeError, match="`name`"):
        counters.write_rows([Row(name, None, 1)])


def test_a_row_whose_time_is_missing_does_not_stop_the_others(counters):
    rows = [Row("undated@1d", math.nan, 1), Row("beside undated", None, 1)]
    assert len(counters.write_rows(rows).rejected) == 1


def test_an_empty_list_does_not_remove_a_limit(counters):
    with pytest.raises(TypeError, match="`max`"):
        counters.increment("unlimited", max=[])


def test_a_batch_does_not_drop_a_repeated_name(counters):
    with pytest.raises(ValueError, match="twice"):
        counters.increment_many([("repeated", 1), ("repeated", 2)])
    assert counters.increment_many([("repeated", 1)]) == {"repeated": 1}


@pytest.mark.parametrize(
    "method, argument, value",
    [
        ("increment", "amount", None),
        ("reset", "to", None),
        ("increment", "key", 0),
        ("increment", "acks", -1),
    ],
)
def test_a_wrong_value_is_not_replaced_with_the_default(counters, method, argument, value):
    counters.reset("defaults", 5)
    with pytest.raises((TypeError, ValueError), match=f"`{argument}`"):
        getattr(counters, method)("defaults", **{argument: value})
    assert counters.count("defaults") == 5


def test_a_key_from_1970_is_too_old(counters):
    with pytest.raises(Refused, match="older than"):
        counters.increment("epoch", key="epoch", key_time=0)


def test_the_text_false_does_not_replace_a_count(counters):
    counters.increment("kept", 5)
    counters.write_rows([Row("kept", None, 1)], replace="false")
    assert counters.count("kept") == 6


@pytest.mark.parametrize(
    "method, arguments",
    [
        ("add", [UserString("lazy")]),
        ("add", [("views", "home")]),
        ("add", ["neighbor", 2**63]),
        ("add_member", ["neighbor", 4711]),
    ],
)
def test_a_wrong_entry_does_not_affect_the_rest_of_a_buffer(counters, method, arguments):
    counters.reset("neighbor")
    buffer = counters.buffer(interval=60)
    buffer.add("neighbor", True)
    with pytest.raises((TypeError, ValueError)):
        getattr(buffer, method)(*arguments)
    assert buffer.flush(60)
    assert counters.count("neighbor") == 1


def test_a_member_is_never_counted_as_an_amount(counters):
    assert counters.write_rows([MemberRow("not unique", None, 4711)]).rejected
    buffer = counters.buffer(interval=60)
    buffer.add_member("not unique", None)
    assert not buffer.flush(60)
    assert (counters.count("not unique"), buffer.dropped) == (0, 1)


@pytest.mark.parametrize("value", [None, "2", timedelta(seconds=2), math.nan])
def test_a_wrong_setting_fails_before_a_buffer_depends_on_it(value):
    for setting in ("timeout", "deadline", "retry_window"):
        with pytest.raises((TypeError, ValueError), match=f"`{setting}`"):
            Counters(**{setting: value})
    for setting in ("interval", "capacity", "acks"):
        with pytest.raises((TypeError, ValueError), match=f"`{setting}`"):
            Counters().buffer(**{setting: value})


def test_a_setting_may_be_any_kind_of_number(shared_node, connect):
    counters = connect(shared_node, deadline=math.inf)
    counters.buffer(interval=Decimal("0.01"), capacity=math.inf, acks=1.0).add("numbers")
    wait_until(lambda: counters.count("numbers") == 1)


def test_an_enum_is_the_same_id_as_its_value(counters):
    meter = Meter(counters, "enums", period=to_enum("1mo"), durable=False)
    now = datetime.now(UTC)
    for each in (to_enum("welcome"), "welcome"):
        assert counters.increment("welcomes", key=each) == 1
        assert meter.record(each, "enum", 5, time=now).total == 5


def test_a_meter_that_counts_under_the_label_of_an_enum_says_so(counters, caplog):
    Meter(counters, to_enum("tokens"))
    assert "Choice.ONE does not share its usage with 'tokens'" in caplog.text


def test_all_processes_use_a_set_of_servers_in_the_same_order():
    urls = [f"http://box{number}" for number in range(10)]
    assert Counters(set(urls)).servers == urls
