"""Parsing of amounts in queries and bodies."""

import pytest

from counter.api.parameters import parse_amount
from counter.http.protocol import HttpError


def parse(body="", **query):
    return parse_amount(body.encode(), query, "amount", default=1, allow_zero=False)


@pytest.mark.parametrize(
    "body, amount", [('{"amount": -5}', -5), ("amount=-5", -5), ("amount=%2D5", -5), ("{}", 1)]
)
def test_body_is_json_or_a_form(body, amount):
    assert parse(body) == amount


@pytest.mark.parametrize(
    "body",
    ["5", "[5]", "null", '{"amount": "5"}', '{"amount": 5.0}', '{"amount": true}', "amount=",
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
