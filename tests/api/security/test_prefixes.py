"""Which counters a token's prefix covers, as for tokens/acme beside tokens/acme-labs."""

import itertools
import random

import pytest

from counter_server import ROUTES
from tests.api.callers import bearer
from tests.helpers import get_problem

TOKENS = """
write owner
write acme  tokens/acme
count page  tokens/acme@1d
"""
OWNER = bearer("owner")
ACME = bearer("acme")
PAGE = bearer("page")
OWN = ["tokens/acme", "tokens/acme/gpt", "tokens/acme:eu", "tokens/acme@1d"]
NEIGHBORS = ["tokens/acme-labs/gpt", "tokens/acme.eu", "tokens/acme2@1d", "tokens/acmeé"]
COUNTS = dict.fromkeys(OWN, 1) | dict.fromkeys(NEIGHBORS, 987_654_321)


@pytest.fixture
def node(start_with_tokens):
    node = start_with_tokens(TOKENS)
    node.post("/increments", json=COUNTS, headers=OWNER)
    return node


def list_counts(node, query="", headers=ACME):
    return node.get(f"/counts?{query}", headers=headers).json()["counts"]


@pytest.mark.parametrize("name", OWN)
def test_a_prefix_covers_its_own_counter_and_the_names_below_it(node, name):
    assert node.post(f"/increment/{name}", headers=ACME).ok
    assert node.get(f"/count/{name}", headers=ACME).json()["count"] == 2
    assert node.delete(f"/count/{name}", headers=ACME).ok


@pytest.mark.parametrize("name", NEIGHBORS)
def test_every_route_refuses_a_name_that_only_starts_like_the_prefix(node, name):
    def assert_refused(method, target, body=None):
        with node.request(method, target, json=body, headers=ACME, stream=True) as response:
            assert response.status_code == 403, target
            assert "continue with / or :" in response.json()["detail"]

    for route in ROUTES:
        if "NAME" in route.path:
            assert_refused(route.method, route.path.replace("[/NAME]", f"/{name}"))
    for path in ("/counts?name=", "/counts?prefix=", "/sum?match=", "/peers?count="):
        assert_refused("GET", path + name)
    assert_refused("POST", "/increments", {name: 1})
    assert list_counts(node, headers=OWNER) == COUNTS


@pytest.mark.parametrize("query", ["", "prefix=tokens/acme", "match=tokens/*", "search=acme"])
def test_a_listing_has_only_the_covered_counters(node, query):
    assert list(list_counts(node, query)) == OWN


def test_the_pages_of_a_listing_name_only_covered_counters(node):
    for name, following in zip(OWN, [*OWN[1:], None], strict=True):
        page = node.get(f"/counts?limit=1&start={name}", headers=ACME).json()
        assert page == {"counts": {name: 1}, "next": following}


@pytest.mark.parametrize("seed", range(5))
def test_overlapping_lines_cover_each_of_their_counters_once(start_with_tokens, seed):
    texts = ["a" + "".join(end) for n in range(4) for end in itertools.product("a-/", repeat=n)]
    lines = random.Random(seed).sample(texts, 8)
    node = start_with_tokens("write owner\n" + "".join(f"read acme {line}\n" for line in lines))
    node.post("/increments", json=dict.fromkeys(texts, 1), headers=OWNER).raise_for_status()

    plain_prefixes = tuple(f"{line}/" if line.endswith("a") else line for line in lines)
    covered = sorted(name for name in texts if name in lines or name.startswith(plain_prefixes))
    for text in texts:
        assert node.get(f"/counts?name={text}", headers=ACME).ok == (text in covered)
        assert list(list_counts(node, f"start={text}")) == [n for n in covered if n >= text]
        if under := [name for name in covered if name.startswith(text)]:
            assert list(list_counts(node, f"prefix={text}")) == under


def test_a_longer_prefix_in_the_query_leaves_out_the_counter_itself(node):
    assert list(list_counts(node, "prefix=tokens/acme/")) == ["tokens/acme/gpt"]
    assert list(list_counts(node, "prefix=tokens/acme@")) == ["tokens/acme@1d"]


@pytest.mark.parametrize(
    "report",
    ["/sum?window=none", "/counts?by=1", "/counts?format=csv", "/counts?format=prometheus"],
)
def test_no_report_includes_a_neighbor(node, report):
    own_report = node.get(report, headers=ACME).text
    node.post("/increments?mode=delete", json=dict.fromkeys(NEIGHBORS, 0), headers=OWNER)
    assert own_report == node.get(report, headers=OWNER).text


@pytest.mark.parametrize("prefix", ["shop_", "shop.", "shop-", "shop:", "shop/"])
def test_a_prefix_that_ends_in_another_character_covers_every_longer_name(
    start_with_tokens, prefix
):
    node = start_with_tokens(f"write acme {prefix}")
    assert node.post(f"/increment/{prefix}orders", headers=ACME).ok
    assert list_counts(node) == {f"{prefix}orders": 1}
    assert "continue with" not in node.get("/count/shop", headers=ACME).json()["detail"]


def test_a_name_that_ends_in_a_vowel_sign_is_a_whole_name(start_with_tokens):
    node = start_with_tokens("write acme सीता")
    assert node.post("/increment/सीता/gpt", headers=ACME).ok
    assert node.post("/increment/सीताराम/gpt", headers=ACME).status_code == 403


def test_permissions_are_listed_so_that_clients_need_not_know_the_rule(node):
    permissions = node.get("/permissions", headers=ACME).json()
    assert permissions["read"] == ["tokens/acme/", "tokens/acme:", "tokens/acme@"]
    assert permissions["write"] == permissions["read"]

    rules = node.get("/permissions", headers=PAGE).json()["count"]
    assert rules == ["tokens/acme/@1d", "tokens/acme:@1d", "tokens/acme@@1d"]


def test_a_count_permission_follows_the_same_rule(node):
    assert node.post("/increment/tokens/acme@1d", headers=PAGE).ok
    assert node.post("/increment/tokens/acme/gpt@1d", headers=PAGE).ok
    denial = node.post("/increment/tokens/acme2@1d", headers=PAGE)
    assert get_problem(denial) == (403, "not-allowed")
    assert denial.json()["detail"].endswith("continue with / or :")


def test_the_overflow_counter_is_one_that_the_prefix_covers(start_with_tokens):
    node = start_with_tokens(TOKENS, max_counters=2)
    for page in ("a", "b"):
        node.post(f"/increment/tokens/acme/{page}@1d", headers=PAGE)
    assert list_counts(node) == {"tokens/acme/(other)@1d": 1, "tokens/acme/a@1d": 1}


def test_a_line_for_a_longer_prefix_does_not_change_the_scope_of_keys(start_with_tokens):
    """A retry must find its key after the operator has added the line for shop_."""
    node = start_with_tokens("write acme shop\nwrite acme shop_")
    headers = ACME | {"Idempotency-Key": "order-1"}
    assert node.post("/increment/shop:orders", headers=headers).ok
    assert get_problem(node.post("/increment/shop_orders", headers=headers)) == (422, "key-reused")
