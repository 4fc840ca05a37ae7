"""`match` and `by`."""

import csv
import random
import sqlite3

import pytest

from tests.api.callers import bearer
from tests.helpers import get_problem

SEGMENTS = [["tokens", "token"], ["acme", "acme2", "z.ta", "é"], ["gpt", "gpt-4", "o+"]]
TOKENS = "write all\nread some tokens/acme/\nread some token/z.ta/gpt\n"
READABLE = "(name GLOB 'tokens/acme/*' OR name GLOB 'token/z.ta/gpt*')"
TODAY = 15  # of January 2027


def list_counts(node, **query):
    return node.get("/counts", params=query).json()["counts"]


@pytest.fixture
def site(clock, node):
    names = ["orders", "orders/eu", "v/blog/a@1d", "v/blog/b/c@1d", "v/home@1d", "v/home@1h"]
    node.post("/increments", json={name: 10**power for power, name in enumerate(names)})
    return node


@pytest.mark.parametrize(
    "match, names",
    [
        ("orders", ["orders"]),
        ("v/*/a", ["v/blog/a@1d"]),
        ("v/*/c", []),
        ("v/b*", ["v/blog/a@1d", "v/blog/b/c@1d"]),
        ("*/home", ["v/home@1d", "v/home@1h"]),
        ("*/home@60m", ["v/home@1h"]),
    ],
)
def test_a_star_matches_a_segment_or_all_the_rest(site, match, names):
    assert list(list_counts(site, match=match)) == names


def test_a_group_is_named_by_the_pattern_that_opens_it(site):
    groups = list_counts(site, by=1)
    assert groups == {"orders": 1, "orders/*": 10, "v/*@1d": 11_100, "v/*@1h": 100_000}
    for name, total in groups.items():
        assert site.get("/sum", params={"match": name}).json()["total"] == total
    assert list_counts(site, prefix="v/", by=2, last=1, window="1d") == {
        "v/blog/*@1d": 1100,
        "v/home@1d": 10_000,
    }


@pytest.mark.parametrize(
    "query", ["match=", "match=a*b", "match=a&prefix=a", "by=0", "by=x", "by="]
)
def test_a_malformed_pattern_is_rejected(node, query):
    assert node.get(f"/counts?{query}").status_code == 400


def test_a_group_goes_back_only_as_far_as_all_of_its_counters(clock, start_node):
    node = start_node(keep=["v/short@1d=1"])
    node.post("/increments", json={"v/long@1d": [["2027-01-10", 5], [None, 1]], "v/short@1d": 1})
    assert get_problem(node.get("/counts?by=1&last=7")) == (400, "window-expired")
    assert node.get("/counts?by=1&format=csv").text.splitlines()[1:] == [
        "v/*@1d,2027-01-15T00:00:00Z,2"
    ]


def test_a_group_is_not_cut_short_by_the_retention_of_another(clock, start_node):
    node = start_node(keep=["free/@1d=1"])
    node.post("/increments", json={"free/a@1d": 1, "paid/a@1d": 5})
    clock.now += 5 * 86_400
    policies = frozenset([tuple(node.app.config.keep)])
    node.app.store.collector.expire_windows(policies, as_of=clock.now, now=clock.now)
    assert "paid/*@1d,2027-01-15T00:00:00Z,5" in node.get("/counts?by=1&format=csv").text


def fill(node, rng):
    """Write random counts, and return a database that has them too."""
    database = sqlite3.connect(":memory:")
    database.execute("CREATE TABLE counts (name, s1, s2, s3, day, amount)")
    batch = {}
    for _ in range(200):
        segments, day = [rng.choice(choices) for choices in SEGMENTS], TODAY - rng.randrange(6)
        name, amount = "/".join(segments), rng.randrange(1, 10**6)
        batch.setdefault(f"{name}@1d", []).append([f"2027-01-{day}", amount])
        batch[name] = batch[f"{name}@1h"] = 7  # which no answer may include
        database.execute("INSERT INTO counts VALUES (?,?,?,?,?,?)", [name, *segments, day, amount])
    assert node.post("/increments", json=batch, headers=bearer("all")).ok
    return database


def read_pages(node, query, headers):
    counts, start = [], {}
    while True:
        page = node.get("/counts", params=query | start | {"limit": 3}, headers=headers).json()
        counts += page["counts"].items()
        if page["next"] is None:
            return counts
        start = {"start": page["next"]}


@pytest.mark.parametrize("queries", [50, pytest.param(500, marks=pytest.mark.heavy)])
def test_random_queries_agree_with_sql(clock, start_with_tokens, queries):
    rng, node = random.Random(queries), start_with_tokens(TOKENS)
    database = fill(node, rng)
    for number in range(queries):
        token, last = ("all", "some")[number % 2], rng.randint(1, 6)
        pattern = [rng.choice(["*", "*", rng.choice(own), f"{own[0]}*"]) for own in SEGMENTS]
        by = sorted(rng.sample([1, 2, 3], rng.randint(1, 3)))
        columns = [f"s{n}" if n in by else f"'{pattern[n - 1]}'" for n in (1, 2, 3)]
        name = " || '/' || ".join(columns) + " || '@1d'"
        where = f"s1 GLOB ? AND s2 GLOB ? AND s3 GLOB ? AND day > {TODAY - last}"
        rows = f"FROM counts WHERE {where} AND {READABLE if token == 'some' else 1}"
        groups = database.execute(f"SELECT {name}, sum(amount) {rows} GROUP BY 1", pattern)
        days = database.execute(f"SELECT {name}, day, sum(amount) {rows} GROUP BY 1, 2", pattern)
        expected = sorted(groups)

        query, headers = {"match": "/".join(pattern), "window": "1d", "last": last}, bearer(token)
        response = node.get("/sum", params=query, headers=headers)
        if response.status_code == 403:
            assert (token, expected) == ("some", [])
            continue
        assert response.json()["total"] == sum(amount for _, amount in expected)
        query["by"] = ",".join(map(str, by))
        assert read_pages(node, query, headers) == expected
        top = node.get("/counts", params=query | {"order": "value", "limit": 2}, headers=headers)
        assert [*top.json()["counts"].items()] == sorted(expected, key=lambda row: -row[1])[:2]
        export = node.get("/counts", params=query | {"format": "csv"}, headers=headers)
        _header, *lines = csv.reader(export.text.splitlines())
        assert [(name, int(start[8:10]), int(n)) for name, start, n in lines] == sorted(days)
    database.close()
