"""The dashboard's first page, with a tile for each segment."""

import pytest

from tests.helpers import wait_until

pytestmark = pytest.mark.heavy


@pytest.fixture
def site(noon, start_node):
    """A node with counters of several kinds, on 15 December 2026."""
    node = start_node(keep=["requests/@1h=1"])
    today = {"views/home@1d": 7, "views/blog/a@1d": 12, "visitors@1d": 4, "visitors2@1d": 100}
    others = {"tokens/acme@1mo": 5000, "requests/a@1h": 3, "default": 2, "default2": 100}
    node.post("/increments", json=today | others).raise_for_status()
    node.post("/increments?at=2026-11-30", json={"views/home@1d": 30, "tokens/acme@1mo": 900})
    return node


def test_each_first_segment_has_its_own_total(page, site, axe):
    page.open(site)
    assert page.read_tiles() == [
        "default 2",
        "default2 100",
        "requests/ 3",
        "tokens/ 5,000",
        "views/ 49",
        "visitors 4",
        "visitors2 100",
    ]
    assert page.read_tiles(".when")[1:5] == [
        "default2 All time",
        "requests/ Since 15 Dec 2026, 11:00",
        "tokens/ December 2026, so far",
        "views/ 16 Nov – 15 Dec 2026, so far",
    ]
    assert page.read_tiles(".caption")[3] == "tokens/ Per month Partial Not in the total"
    page.check_layouts(axe)


@pytest.mark.parametrize("name, total", [("views/", 49), ("visitors", 4), ("default", 2)])
def test_tile_opens_a_report_with_the_same_total(page, site, name, total):
    page.open(site)
    page.click(".tile h2 a", name)
    page.wait_for_total(total)


def test_tile_links_to_the_report_for_today(page, site):
    page.open(site)
    page.click(".today a", "Today: 19")
    page.wait_for_total(19)
    assert page.read("#presets [aria-current=true]") == "Today"


def test_period_applies_to_every_tile_that_has_its_history(page, site):
    page.open(site)
    page.click("#presets a", "Last month")
    page.wait_for(".tile .notes", "This period is no longer available")
    assert page.read_tiles()[1:5] == ["default2 100", "requests/ –", "tokens/ 900", "views/ 30"]


def test_kinds_under_one_segment_are_not_added_up(page, node):
    node.post("/increments", json={"views/a@1d": 1, "views/a@1h": 2, "views/total": 4})
    page.open(node)
    assert page.read_tiles() == ["views/ 2", "views/ 1", "views/ 4"]


def test_different_meters_are_not_added_up(page, noon, node, axe):
    usage = {"acme/tokens": 1000, "acme/images": 3, "bolt/tokens": 50}
    node.post("/increments?at=2026-11", json={f"usage/{name}@1mo": usage[name] for name in usage})
    node.post("/increments", json={"usage/acme/tokens@1mo": 7})
    page.open(node)
    assert page.read_tiles() == ["usage/ –"]
    assert page.read_tiles(".change") == ["usage/"]
    assert page.read(".notes").endswith("different things: images and tokens.")
    page.open(node, "prefix=usage/acme/&period=last-month")
    assert page.read("#total") == "–"
    assert page.read_rows() == ["usage/acme/tokens 1,000", "usage/acme/images 3"]
    page.check_layouts(axe)
    page.open(node, "prefix=usage/bolt/&period=last-month")
    assert page.read("#total") == "50"


def test_one_meter_and_pages_with_the_same_ending_are_added_up(page, node):
    names = ["usage/a/calls", "usage/b/calls", "views/en/a", "views/de/a", "views/de/b", "views/"]
    node.post("/increments", json={f"{name}@1d": 1 for name in names})
    page.open(node)
    assert page.read_tiles() == ["usage/ 2", "views/ 4"]


def test_filter_that_ends_inside_a_segment_lists_the_matches(page, node):
    names = ["usage/cust1/a", "usage/cust1/b", "usage/cust10/a", "usage/cust11", "usage/cust2/a"]
    node.post("/increments", json={f"{name}@1mo": 5 for name in names})
    page.open(node)
    page.find("#prefix").send_keys("usage/cust1")
    page.wait_for_tiles("usage/cust1/ 10", "usage/cust10/ 5", "usage/cust11 5")
    page.find("#prefix").send_keys("/")
    page.wait_for_total(10)


def test_many_segments_do_not_hide_a_large_one(page, node):
    node.post("/increments", json=dict.fromkeys([*map(str, range(50)), "z/a", "z/b"], 1))
    page.open(node)
    assert page.read_tiles()[-1] == "z/ 2"
    assert page.read("#more-tiles") == "Showing 24 of 51. Show more"
    page.click("#more-tiles a")
    wait_until(lambda: len(page.read_tiles()) == 51)


def test_plain_counter_has_a_live_trend(page, node):
    node.post("/increments", json={"orders": 1, "refunds": 1})
    page.open(node)
    page.wait_for(".caption", "Live: no change in the last")
    node.post("/increment/orders")
    page.wait_for_tiles("orders 2", "refunds 1")
    page.find(".tile rect:not([height='0%'])")
