"""The notes on expired counts, where the counters of a tile are kept for different times."""

from urllib.parse import quote

import pytest

from tests.helpers import run_node, wait_until

pytestmark = pytest.mark.heavy

KEEP = ["views/@1d=20", "views/docs/@1d=800", "views/tmp/@1d=5", "api/limits/@1h=1"]
NOT_ALL_KEPT = "not all counters under views/ keep older counts."
NARROWER = "A narrower prefix may show more."


@pytest.fixture
def node(set_clock, start_node, tmp_path):
    """A node on 8 January 2027, whose tile for views reaches back only to 3 January."""
    pages = ["blog/a", "blog-roll", "docs/install", "Caf%C3%A9/menu", "Straße"]
    counts = {f"views/{name}@1d": [["2026-12-25", 10], ["2027-01-08", 1]] for name in pages}
    counts["views/tmp/draft@1d"] = [["2027-01-08", 1]]
    counts["api/calls@1h"] = [["2027-01-08T12:00:00Z", 3]]
    counts["api/limits/al@1h"] = [["2027-01-08T12:00:00Z", 1]]
    expired = {
        "views/gone@1d": [["2026-12-18", 1]],
        "views/tmp/gone@1d": [["2027-01-02", 1]],
        "api/limits/gone@1h": [["2027-01-08T10:00:00Z", 1]],
    }

    # A node refuses to count in a window that has expired, so the rules apply only after a restart.
    data = str(tmp_path / "counters.db")
    set_clock("2027-01-08T12:30+00:00")
    with run_node(data=data) as node:
        wait_until(lambda: node.app.cluster.has_joined)
        node.post("/increments", json=counts | expired).raise_for_status()
    node = start_node(data=data, keep=KEEP, confirm_keep=KEEP)
    wait_until(lambda: node.app.cluster.has_joined)
    wait_until(lambda: node.get("/counts").json()["counts"].keys() == counts.keys())
    return node


def read_card(page, node, fragment):
    page.open(node, fragment)
    [card] = page.read_cards().values()
    return card


@pytest.mark.parametrize("view", ["", "match=views/*@1d"], ids=["tile", "page"])
def test_group_does_not_claim_that_all_older_counts_are_gone(page, node, view):
    page.open(node, f"period=last-month&{view}")
    card = page.read_cards()["views"]
    assert card["total"] == "–"
    assert card["notes"] == [f"No total before 3 Jan 2027: {NOT_ALL_KEPT} {NARROWER}"]


def test_single_counter_says_how_long_it_is_kept(page, node):
    card = read_card(page, node, "period=30-days&counter=views/tmp/draft@1d")
    assert card["notes"] == ["Only since 3 Jan 2027: older counts are no longer kept."]
    card = read_card(page, node, "period=last-month&counter=views/tmp/draft@1d")
    assert card["notes"] == ["Counts are kept only since 3 Jan 2027."]


def test_prefix_keeps_its_history_beside_a_shorter_retention(page, node):
    card = read_card(page, node, "period=last-month&filter=views/docs/")
    assert (card["total"], card["notes"]) == ("10", [])


@pytest.mark.parametrize(
    "typed, pattern, total",
    [
        ("blog", "views/blog*", "20"),
        ("docs", "views/docs/*", "10"),
        ("INSTALL", "views/docs/install*", "10"),
        ("café", "views/Caf%C3%A9*", "10"),
        ("strasse", "views/Straße*", "10"),
    ],
)
def test_search_without_history_names_a_pattern_that_has_it(page, node, typed, pattern, total):
    card = read_card(page, node, f"period=last-month&filter={quote(typed)}")
    advice = f"The filter {pattern} reaches further back."
    assert card["notes"] == [f"No total before 3 Jan 2027: {NOT_ALL_KEPT} {advice}"]

    page.click(".notes a")
    page.wait_for(".total", total)
    assert page.find("#filter").get_property("value") == pattern


def test_search_that_is_cut_short_names_a_pattern_too(page, node, axe):
    card = read_card(page, node, "period=30-days&filter=blog")
    advice = "The filter views/blog* reaches further back."
    assert card["total"] == "2"
    assert card["notes"] == [f"Only since 3 Jan 2027: {NOT_ALL_KEPT} {advice}"]
    page.check_layouts(axe)


@pytest.mark.parametrize(
    "typed, period", [("draft", "last-month"), ("blog", "2026-11-01..2026-11-30")]
)
def test_search_names_no_pattern_that_lacks_the_history_too(page, node, typed, period):
    card = read_card(page, node, f"period={period}&filter={typed}")
    assert card["notes"] == [f"No total before 3 Jan 2027: {NOT_ALL_KEPT} {NARROWER}"]


def test_search_beside_rate_limits_names_a_pattern_with_history(page, node):
    [note] = read_card(page, node, "period=today&filter=calls")["notes"]
    assert note.endswith("The filter api/calls* reaches further back.")
    assert read_card(page, node, "period=today&filter=api/calls*")["total"] == "3"
    assert read_card(page, node, "period=today&filter=limits")["notes"] == []
