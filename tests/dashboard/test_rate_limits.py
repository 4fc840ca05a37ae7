"""The dashboard with rate limits, which overlap and keep no history."""

import re

import pytest

pytestmark = pytest.mark.heavy


@pytest.fixture
def node(start_at):
    node = start_at("2026-12-15T12:00+00:00", keep=["requests/@1h=1"])
    hits = {
        "limits:LIMITER/al/10/1/hour@3600s": 4,
        "limits:LIMITER/al/50/1/day@86400s": 4,
        "requests/team/7@1h": 3,
        "requests/user/al@1h": 2,
    }
    node.post("/increments", json=hits).raise_for_status()
    node.post("/increment/requests/user/al@1h?at=2026-12-15T11:00:00Z").raise_for_status()
    return node


def test_limits_list_their_current_window_whatever_the_period(page, node):
    page.open(node)
    for period in "today", "this-month", "last-month":
        page.go_to(f"period={period}")
        assert {title: card["rows"] for title, card in page.read_cards().items()} == {
            "limits:LIMITER per hour": [["al/10/1/hour", "4"]],
            "limits:LIMITER per day": [["al/50/1/day", "4"]],
            "requests per hour": [["team/7", "3"], ["user/al", "2"]],
        }, period
        assert page.read_all(".total, .chart, .notes, #period") == [], period


def test_a_limit_names_the_window_that_it_shows(page, node, axe):
    page.open(node, "filter=requests")
    [label] = page.read_all(".tile .title small")
    assert re.fullmatch(r"current window: 15 Dec 2026, 12:00\W+13:00", label)
    page.check_layouts(axe)


def test_one_limit_can_be_reset(page, node):
    page.open(node)
    page.click("a.name", "user/al")
    page.wait_for_total(2)
    page.click(".set")
    page.find("dialog input").send_keys("0")
    page.click(".confirm")
    page.wait_for_total(0)
