"""Several limits in one batch."""

import pytest

pytestmark = pytest.mark.quick

# Values of Retry-After at 08:00, which is the time of the `clock` fixture.
HOUR_LEFT = "3600"
DAY_LEFT = str(16 * 3600)


def post(node, batch, query=""):
    return node.post(f"/increments{query}", json=batch)


def test_a_batch_counts_for_all_of_its_limits_or_for_none(clock, node):
    batch = {"team@1d": {"max": 5}, "credit": {"amount": -30, "min": 0}, "tokens": 30}
    post(node, {"credit": 50})

    accepted = post(node, batch)
    assert accepted.json()["counts"] == {"team@1d": 1, "credit": 20, "tokens": 30}

    rejected = post(node, batch)
    assert rejected.status_code == 409
    assert rejected.json()["name"] == "credit"
    assert rejected.json()["count"] == 20
    assert node.get("/counts").json()["counts"] == {"team@1d": 1, "credit": 20, "tokens": 30}


@pytest.mark.parametrize(
    "batch, name, retry_after",
    [
        ({"a@1h": {"max": 1}, "b@1d": {"max": 2}}, "a@1h", HOUR_LEFT),
        ({"a@1h": {"max": 1}, "b@1d": {"max": 1}}, "b@1d", DAY_LEFT),
        ({"b@1d": {"max": 1}, "c": {"max": 1}}, "c", None),
        ({"b@1d": {"max": 1}, "a@1h": {"amount": 3, "max": 2}}, "a@1h", None),
        ({"a@1h": {"amount": -2, "min": 0}}, "a@1h", None),
    ],
)
def test_the_limit_that_lasts_longest_is_reported(clock, node, batch, name, retry_after):
    post(node, {"a@1h": 1, "b@1d": 1, "c": 1})
    response = post(node, batch)
    assert response.json()["name"] == name
    assert response.headers.get("Retry-After") == retry_after


def test_waiting_cannot_help_a_batch_for_a_given_time(clock, node):
    post(node, {"b@1d": 1})
    response = post(node, {"b@1d": {"max": 1}}, "?at=2027-01-15")
    assert response.status_code == 409
    assert "Retry-After" not in response.headers


def test_a_bound_covers_every_spelling_of_its_counter(clock, node):
    assert post(node, {"a@1h": {"max": 2}, "a@60m": 2}).status_code == 409


def test_an_amount_of_0_makes_the_batch_depend_on_a_counter(node):
    batch = {"banned": {"amount": 0, "max": 0}, "logins": 1}
    assert post(node, batch).ok
    post(node, {"banned": 1})
    assert post(node, batch).status_code == 409


def test_a_retry_succeeds_although_the_limit_has_been_reached_since(node):
    for _ in range(2):
        response = node.post(
            "/increments", json={"a": {"max": 1}}, headers={"Idempotency-Key": "k"}
        )
        assert response.json()["counts"] == {"a": 1}


@pytest.mark.parametrize(
    "value", [{}, {"maximum": 1}, {"max": "1"}, {"max": 1.5}, {"max": None}, {"min": 2, "max": 1}]
)
def test_malformed_bounds_change_nothing(node, value):
    assert post(node, {"good": 1, "a": value}).status_code == 400
    assert node.get("/counts").json()["counts"] == {}


def test_a_batch_with_bounds_cannot_be_lenient(node):
    batch = {"credit": {"amount": -5, "min": 0}, "used": 5}
    response = node.post("/increments", json=batch, headers={"Prefer": "handling=lenient"})
    assert response.status_code == 400
