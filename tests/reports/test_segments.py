"""GET /segments."""

from tests.helpers import write_private


def count(node, *names):
    node.post("/increments", json=dict.fromkeys(names, 1)).raise_for_status()


def list_names(node, query=""):
    return [segment["name"] for segment in node.get(f"/segments?{query}").json()["segments"]]


def test_counters_are_grouped_by_first_segment_and_kind(node):
    count(node, "views/a@1d:400", "views/b/c@24h:7", "views/total", "views@1h:2", "orders")
    assert node.get("/segments").json() == {
        "segments": [
            {"name": "views/", "window": "1d", "counters": 2, "keep": 400},
            {"name": "orders", "window": "none", "counters": 1, "keep": 0},
            {"name": "views", "window": "1h", "counters": 1, "keep": 2},
            {"name": "views/", "window": "none", "counters": 1, "keep": 0},
        ],
        "omitted": 0,
    }


def test_segment_is_the_one_in_which_the_prefix_ends(node):
    count(node, "usage/cust1/a", "usage/cust1/b", "usage/cust10/a", "usage/cust11@1d", "usage/x")
    expected = ["usage/cust1/", "usage/cust10/", "usage/cust11"]
    assert list_names(node, "prefix=usage/cust1") == expected
    assert list_names(node, "prefix=usage/") == [*expected, "usage/x"]
    assert list_names(node, "prefix=usage/cust11@24h") == ["usage/cust11"]


def test_many_small_segments_do_not_crowd_out_a_large_one(node):
    count(node, "a", "b", "c", "views/a", "views/b")
    assert list_names(node, "limit=2") == ["views/", "a"]
    assert node.get("/segments?limit=2").json()["omitted"] == 2


def test_segments_cover_only_what_a_token_may_read(start_node, tmp_path):
    tokens = write_private(tmp_path / "tokens", "write admin\nread tenant usage/a/\n")
    node = start_node(token_file=tokens)
    node.headers["Authorization"] = "Bearer admin"
    count(node, "usage/a/x", "usage/b/x", "orders")
    node.headers["Authorization"] = "Bearer tenant"
    [segment] = node.get("/segments").json()["segments"]
    assert (segment["name"], segment["counters"]) == ("usage/", 1)
