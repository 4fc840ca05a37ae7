"""GET /segments and GET /kinds."""


def count(node, *names):
    node.post("/increments", json=dict.fromkeys(names, 1)).raise_for_status()


def list_names(node, query=""):
    return [segment["name"] for segment in node.get(f"/segments?{query}").json()["segments"]]


def test_kinds_lists_the_widths_under_a_prefix(start_node):
    node = start_node(keep=["v/b@1d=7"])
    count(node, "v/a@1d", "v/b@24h", "v/a@1mo", "v/plain", "other@1h")
    assert node.get("/kinds?prefix=v/").json()["kinds"] == [
        {"window": "1d", "counters": 2, "keep": 7},
        {"window": "1mo", "counters": 1, "keep": 36},
        {"window": "none", "counters": 1, "keep": 0},
    ]


def test_counters_are_grouped_by_first_segment_and_kind(node):
    count(node, "views/a@1d", "views/b/c@24h", "views/total", "views@1h", "orders")
    assert node.get("/segments").json() == {
        "segments": [
            {"name": "views/", "window": "1d", "counters": 2, "keep": 400},
            {"name": "orders", "window": "none", "counters": 1, "keep": 0},
            {"name": "views", "window": "1h", "counters": 1, "keep": 168},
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


def test_segments_cover_only_what_a_token_may_read(start_with_tokens):
    node = start_with_tokens("write admin\nread tenant usage/a/\n")
    node.headers["Authorization"] = "Bearer admin"
    count(node, "usage/a/x", "usage/b/x", "orders")
    node.headers["Authorization"] = "Bearer tenant"
    [segment] = node.get("/segments").json()["segments"]
    assert (segment["name"], segment["counters"]) == ("usage/", 1)
