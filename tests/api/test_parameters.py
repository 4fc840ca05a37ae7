"""Parsing of amounts and timeouts."""

import pytest

from counter.api.parameters import parse_amount, parse_timeout
from counter.http.messages import HttpError


def parse(body="", **query):
    return parse_amount(body.encode(), query, "amount", default=1, allow_zero=False)


@pytest.mark.parametrize(
    "body, amount", [('{"amount": -5}', -5), ("amount=-5", -5), ("amount=%2D5", -5), ("{}", 1)]
)
def test_body_is_json_or_a_form(body, amount):
    assert parse(body) == amount


@pytest.mark.parametrize("body", ["null", "null\n"])
def test_null_body_is_no_body(body):
    assert parse(body) == 1
    assert parse(body, amount="5") == 5


@pytest.mark.parametrize(
    "body",
    ["5", " ", "[5]", "nul", '{"amount": "5"}', '{"amount": 5.0}', '{"amount": true}', "amount=",
     "amount=5&amount=5", "amount=5&other=1", '{"amount": 5, "other": 1}', "amount=5.0", "x"],
)  # fmt: skip
def test_other_bodies_are_rejected(body):
    with pytest.raises(HttpError) as error:
        parse(body)
    assert error.value.status == 400


@pytest.mark.parametrize("body", ['{"amount": 1}', "amount=1"])
def test_amount_cannot_be_in_both_query_and_body(body):
    with pytest.raises(HttpError):
        parse(body, amount="1")


@pytest.mark.parametrize("text", ["0", "60.0", "4.999871253967285", "1e-05", "5.0E-4"])
def test_timeout_is_a_float_as_any_language_prints_it(text):
    assert parse_timeout({"timeout": text, "acks": "2"}, ["acks"]) == float(text)


@pytest.mark.parametrize("text", ["", "-1", "60.001", "1e400", "nan", "1_0", " 1", "1s"])
def test_other_timeouts_are_rejected(text):
    with pytest.raises(HttpError):
        parse_timeout({"timeout": text, "acks": "2"}, ["acks"])
