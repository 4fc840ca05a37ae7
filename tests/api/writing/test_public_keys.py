"""Idempotency keys from callers that have only the count permission."""

import time

import pytest

from tests.api.callers import bearer
from tests.helpers import get_problem

pytestmark = pytest.mark.quick

TOKENS = """
write owner
count page  likes/
count -     likes/
count -     fans/@1d:unique
"""
OWNER = bearer("owner")


@pytest.fixture
def node(start_with_tokens):
    """A node that has the capacity for two public keys."""
    return start_with_tokens(TOKENS, max_idempotency_keys=20, max_counters=4)


def like(node, key, page="a", headers=None):
    return node.post(f"/increment/likes/{page}", headers={"Idempotency-Key": key} | (headers or {}))


def count_likes(node):
    return node.get("/sum?prefix=likes/", headers=OWNER).json()["total"]


def test_retry_counts_once(node):
    assert like(node, "k").ok
    assert like(node, "k").ok
    assert count_likes(node) == 1


def test_retry_counts_once_in_the_overflow_counter(node):
    """Visitors cannot create counters once the node is half full, here with two of four."""
    assert node.post("/increments", json={"x": 1, "y": 1}, headers=OWNER).ok
    assert like(node, "k").json()["name"] == "likes/(other)"
    assert like(node, "k").ok
    assert count_likes(node) == 1


@pytest.mark.parametrize("token", ["owner", "page"])
def test_visitor_neither_sees_nor_blocks_the_keys_of_a_token(node, token):
    like(node, "used", headers=bearer(token))
    like(node, "used")
    like(node, "next")
    like(node, "next", headers=bearer(token))
    assert count_likes(node) == 4


def test_key_applies_to_one_counter(node):
    like(node, "k", page="a")
    like(node, "k", page="b")
    assert count_likes(node) == 2


def test_flood_of_keys_stops_neither_visitors_nor_the_owner(node):
    for number in range(30):
        assert like(node, str(number)).ok
    for number in range(18):  # the node's 20 keys, less the two public ones
        assert like(node, str(number), headers=OWNER).ok
    assert like(node, "on-a-full-node").ok
    assert count_likes(node) == 30 + 18 + 1


@pytest.mark.parametrize("earlier_keys", [0, 5])
def test_request_expires_after_a_minute_whatever_its_ttl(node, earlier_keys):
    for number in range(earlier_keys):
        like(node, str(number))
    headers = {"Idempotency-TTL": "86400", "Idempotency-Time": f"{time.time() - 61:.3f}"}
    assert get_problem(like(node, "k", headers=headers)) == (400, "key-too-old")


def test_member_needs_no_key(node):
    for _ in range(2):
        response = node.post(
            "/increment/fans/a@1d:unique?member=x", headers={"Idempotency-Key": "k"}
        )
        assert response.ok
        assert "Idempotent-Replayed" not in response.headers
