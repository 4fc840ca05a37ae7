"""The dashboard with the counters that the client's Meter writes."""

import time
from datetime import UTC, datetime

import pytest
from counter_client import Counters, Meter

from tests.helpers import wait_until

pytestmark = pytest.mark.heavy


@pytest.fixture
def node(noon, node):
    """A node on which one customer has used two meters, and has passed a threshold."""
    now = datetime.fromtimestamp(time.time(), UTC)
    model = {"model": "openai/gpt-4o"}
    with Counters(node.url) as counters:
        tokens = Meter(counters, "tokens", dimensions=["model"], durable=False)
        tokens.record("e1", "acme", 5000, time=now, dimensions=model, user="al", thresholds=[800])
        tokens.add_credit("p1", "acme", 70, time=now)
        Meter(counters, "images", durable=False).record("e2", "acme", 300, time=now, user="bo")
    return node


def test_only_like_things_have_a_total(page, node, axe):
    page.open(node)
    assert page.read_totals() == {"tokens": "5,000", "images": "300", "credit": "70", "users": None}
    assert page.read_cards()["users"]["rows"] == [["acme/images", "1"], ["acme/tokens", "1"]]
    page.check_layouts(axe)


def test_own_counters_under_the_same_prefixes_have_a_total(page, start_node):
    node = start_node()
    with Counters(node.url) as counters:
        for name in "meters/house@1d", "meters/garage@1d", "views/about@1d":
            counters.increment(name)
    for name in "users/web@1d:unique", "users/app@1d:unique":
        node.post(f"/increment/{name}", json={"member": "al"})

    page.open(node)
    assert page.read_totals() == {"meters": "2", "views": "1", "users": "1"}


def test_overview_links_to_the_counters_that_it_leaves_out(page, node):
    node.post("/increments", json={"meters/house/kitchen@1mo": 7, "meters/garage@1d": 2})
    page.open(node)
    page.click(".more a", "Show the counters under meters/")
    wait_until(lambda: sorted(page.read_all(".value")) == ["1", "2", "300", "5,000", "7"])


def test_counters_that_the_overview_leaves_out_are_not_added_up(page, node):
    page.open(node)
    urls = page.browser.execute_script("return performance.getEntries().map(each => each.name)")
    assert any("sum?match=tokens" in url for url in urls)
    assert not any("sum?match=meters" in url for url in urls)


def test_first_month_has_no_chart(page, node):
    page.open(node)
    assert page.read_all(".chart") == []


def test_bookkeeping_is_listed_on_request_but_never_added_up(page, node):
    page.open(node)
    for view in "filter=meters", "match=meters/acme/*@1mo", "match=meters/*@1mo&by=2":
        page.go_to(view)
        assert page.read_all(".value") == ["5,000", "300", "1"], view
        assert page.read_all(".total, .chart, .splits") == [], view


def test_model_is_shown_as_it_was_written(page, node):
    page.open(node, "match=tokens/*@1mo")
    page.click(".splits a", "like openai/gpt-4o")
    page.wait_for_rows("openai/gpt-4o 5,000")
    page.click("a.name")
    page.wait_for(".page h2", "tokens/*/openai/gpt-4o")
    page.click("a.name", "acme/openai/gpt-4o")
    page.click(".delete")
    page.wait_for("dialog h2", "Delete tokens/acme/openai%2Fgpt-4o@1mo?")
