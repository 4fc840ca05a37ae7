"""Periods, sums, CSV and corrections. test_reports_against_sql.py checks the arithmetic."""

import socket

import pytest

from counter.store import CounterStore
from tests.helpers import connect, get_problem, stored, write_private


@pytest.fixture
def node(noon, start_node):
    """A node with a few counts."""
    node = start_node()
    node.post("/increments?at=2026-11-03", json={"usage/a@1mo:24": 5, "views/a@1d:400": 1})
    node.post("/increments", json={"usage/b@1mo:2": 7, "views/b@1d:7": 2, "plain": 3})
    return node


def test_all_retentions_are_one_counter_for_bounds_and_keys(node):
    assert node.post("/increment/usage/b@1mo:9?max=7").status_code == 409
    for name in ("usage/b@1mo:9", "usage/b@1mo"):
        response = node.post(f"/increment/{name}", headers={"Idempotency-Key": "once"})
        assert response.json()["count"] == 8


def test_a_batch_passes_a_retention_on_to_its_later_names(node):
    response = node.post("/increments?at=2026-01-01", json={"new@1d:400": 1, "new@1d": 1})
    assert response.json()["counts"] == {"new@1d:400": 2, "new@1d": 2}


def test_a_batch_passes_a_longer_retention_on_to_its_later_names():
    store = CounterStore()
    store.increment("v@1h", 1, now=0)
    store.increment_many({"v@1h:400": 2, "v@1h": 4}, now=0)
    assert stored(store) == {"v@1h:60/0": 1, "v@1h:400/0": 6}


def test_only_new_daily_counters_keep_400_windows_by_default(node):
    node.post("/increment/keep/old@1d:60")
    node.post("/increments", json={"keep/old@1d": 1, "keep/new@24h": 1, "keep/new@1h": 1})
    listing = node.get("/counts?prefix=keep/").json()["counts"]
    assert listing == {"keep/new@1d:400": 1, "keep/new@1h": 1, "keep/old@1d": 2}
    assert node.get("/count/keep/unwritten@1d?last=401").ok


def test_a_prefix_with_a_retention_matches_only_its_own_width(node):
    node.post("/increment/usage/b@1m:5")
    assert node.get("/counts?prefix=usage/b@1m:5").json()["counts"] == {"usage/b@1m:5": 1}


def test_a_prefix_may_use_any_spelling_of_a_width(node):
    assert node.get("/sum?prefix=views/b@24h:7&last=2").json()["total"] == 2


def test_deleting_a_counter_forgets_its_retention(node):
    node.delete("/count/views/a@1d")
    node.post("/increment/views/a@1d:3")
    assert node.get("/counts?prefix=views/a").json()["counts"] == {"views/a@1d:3": 1}


def test_a_retried_deletion_spares_later_counts_and_differs_from_a_reset(node):
    key = {"Idempotency-Key": "once"}
    node.delete("/count/views/a@1d", headers=key)
    node.post("/increment/views/a@1d")
    assert node.delete("/count/views/a@1d", headers=key).json()["count"] == 1
    assert get_problem(node.post("/reset/views/a@1d", headers=key)) == (422, "key-reused")


@pytest.mark.parametrize(
    ("path", "advice"),
    [
        ("/count/views/a@1d?at=2026-11", "from and to"),
        ("/count/usage/a@1mo?from=2026-11-15", "use 2026-11-01T00:00:00Z or 2026-12-01T"),
        ("/count/views/b@1d:400?last=9", "last=8 or less"),
        ("/count/views/a@1d?from=2026-12&to=2026-11", "earlier than to"),
        ("/sum?prefix=nothing/&from=2026-12&to=2026-11", "earlier than to"),
        ("/count/views/a@1d?from=2030-01", "in the future"),
        ("/count/views/a@1d?at=1798761540000", "in seconds"),
        ("/sum?prefix=usage/&at=2024-11", "start at 2024-12-01"),
        ("/sum", "window=1d or window=1mo or window=none"),
        ("/sum?window=none&last=1", "no periods"),
        ("/sum?window=day", "such as 1h"),
        ("/counts?last=1&limit=1", "window=1d or window=1mo"),
        ("/counts?at=2026-11&last=1", "one of at, last"),
        ("/counts?from=2026-02-30", "2026-12-31"),
        ("/counts?format=csv&limit=1", "omit"),
    ],
)
def test_a_question_without_an_exact_answer_gets_advice(node, path, advice):
    response = node.get(path)
    assert response.status_code == 400
    assert advice in response.json()["detail"]


def test_incomplete_counts_the_matches_with_a_shorter_retention(node):
    assert node.get("/sum?prefix=views/&last=8").json()["incomplete"] == 0
    assert node.get("/counts?prefix=views/&last=9").json()["incomplete"] == 1
    assert node.get("/counts?prefix=views/&last=9&format=csv").headers["Counter-Incomplete"] == "1"


def test_a_period_may_end_in_the_distant_future(node):
    report = node.get("/sum?prefix=views/&from=2026-11&to=9000-01").json()
    assert report["total"] == 3
    assert len(report["windows"]) < 2000


def test_only_a_date_may_be_a_day_ahead(node):
    assert node.post("/increment/local@1d?at=2026-12-16").ok
    for at in ("2026-12-17", "2026-12-16T00:00:00Z"):
        assert get_problem(node.post(f"/increment/local@1d?at={at}")) == (400, "time-in-future")


def test_a_write_does_not_mistake_a_month_for_its_first_day(node):
    assert node.post("/increments?at=2026-11", json={"a@1mo": 1, "a@1d": 1}).status_code == 400


def test_csv_quotes_names_and_is_chunked(node):
    node.post("/increments", json={'plain, "too"': 4})
    response = node.get("/counts?window=none&format=csv")
    assert response.text == 'name,start,count\nplain,,3\n"plain, ""too""",,4\n'
    assert response.headers["Transfer-Encoding"] == "chunked"


@pytest.mark.parametrize(
    ("name", "cell"),
    [
        ("=6*7", "'=6*7"),
        ("page;=6*7; -1", "page;'=6*7;' -1"),
        ('page,"+1', '"page,\'""+1"'),
        ("'=6*7", "''=6*7"),
        ("it's-a=b;c", "it's-a=b;c"),
    ],
)
def test_csv_contains_no_formula(node, name, cell):
    node.post("/increments", json={name: -4})
    assert f"\n{cell},,-4\n" in node.get("/counts?format=csv").text


def test_csv_has_a_length_for_clients_without_chunked_encoding(node):
    with connect(node) as connection, connection.makefile("rb") as response:
        connection.sendall(b"GET /counts?format=csv HTTP/1.0\r\n\r\n")
        head, _, body = response.read().partition(b"\r\n\r\n")
    assert b"Content-Length: %d\r\n" % len(body) in head
    assert body.count(b"\n") == 6


def test_a_joining_node_rejects_csv(start_node):
    with socket.create_server(("127.0.0.1", 0)) as silent_seed:
        node = start_node(peers=(f"127.0.0.1:{silent_seed.getsockname()[1]}",))
        assert get_problem(node.get("/counts?format=csv")) == (503, "not-ready")


def test_reports_cover_only_what_a_token_may_read(start_node, tmp_path):
    tokens = write_private(tmp_path / "tokens", "write admin\nread tenant a/\n")
    node = start_node(token_file=tokens)
    node.headers["Authorization"] = "Bearer admin"
    node.post("/increments", json={"a/x@1d": 1, "b/x@1d": 10, "b/x@1h": 100})
    node.headers["Authorization"] = "Bearer tenant"
    assert node.get("/sum?last=7").json()["total"] == 1
    assert "b/" not in node.get("/counts?format=csv").text
