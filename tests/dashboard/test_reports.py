"""The dashboard's periods, filter, total, chart and list."""

from datetime import datetime, timedelta, timezone

import pytest

from tests.helpers import wait_until

pytestmark = pytest.mark.heavy

LONG_NAME = "service.europe-west/" + "x" * 236
MAX_AMOUNT = 2**53 - 1


def days_ago(days):
    return datetime.now(timezone.utc).date() - timedelta(days=days)


def last_month():
    """Return the last day of the previous month."""
    return days_ago(days_ago(0).day)


def count(node, day, amounts):
    node.post(f"/increments?at={day}", json=amounts).raise_for_status()


@pytest.fixture
def site(node):
    """A node with daily, monthly and plain counters."""
    count(node, days_ago(0), {"views/home@1d:400": 1, "views/blog/a@1d:400": 2})
    count(node, days_ago(6), {"views/home@1d": 10, "views/blog/b@1d:400": 20})
    count(node, days_ago(7), {"views/home@1d": 100})
    count(node, days_ago(0), {"usage/acme@1mo": 7, "orders": 51})
    count(node, last_month(), {"usage/acme@1mo": 3000, "usage/globex@1mo": 4000})
    return node


# Choosing what to see.


def test_total_chart_and_list_follow_the_period(page, site, axe):
    page.open(site)
    page.wait_for_total(133)
    assert page.read_rows() == ["views/home 111", "views/blog/b 20", "views/blog/a 2"]
    page.check_layouts(axe)
    page.click("#presets a", "7 days")
    page.wait_for_total(33)
    assert page.read_rows() == ["views/blog/b 20", "views/home 11", "views/blog/a 2"]
    assert [label.split()[-1] for label in page.read_bars()] == ["30", *"00000", "3"]
    page.browser.back()
    page.wait_for_total(133)


def test_each_preset_covers_its_dates(page, node):
    count(node, days_ago(0), {"views@1d:400": 1})
    today = days_ago(0)
    periods = {
        "Today": (today, today),
        "This week": (days_ago(today.weekday()), today),
        "30 days": (days_ago(29), today),
        "This month": (today.replace(day=1), today),
        "Last month": (last_month().replace(day=1), last_month()),
    }
    page.open(node)
    for label, dates in periods.items():
        page.click("#presets a", label)
        page.wait_for("#presets [aria-current=true]", label)
        shown = [page.find(field).get_property("value") for field in ("#from", "#to")]
        assert shown == [str(day) for day in dates]


def test_two_dates_are_inclusive_and_survive_a_reload(page, site):
    page.open(site)
    page.find("#from").send_keys(f"{days_ago(7):%m%d%Y}")
    page.find("#to").send_keys(f"{days_ago(6):%m%d%Y}")
    page.wait_for_total(130)
    assert page.browser.current_url.endswith(f"#period={days_ago(7)}..{days_ago(6)}")
    page.browser.refresh()
    page.wait_for_total(130)


def test_clicking_a_segment_sets_the_filter(page, site):
    page.open(site, "period=7-days")
    page.click("#rows a", "blog/")
    page.wait_for_total(22)
    assert page.read_rows() == ["views/blog/b 20", "views/blog/a 2"]
    assert page.find("#prefix").get_property("value") == "views/blog/"
    assert "#prefix=views/blog/&period=7-days" in page.browser.current_url
    page.click("#subject a", "views/")
    page.wait_for_total(33)


def test_typing_narrows_the_page(page, site):
    page.open(site)
    page.find("#prefix").send_keys("usage/")
    page.wait_for_total(7007)
    page.find("#prefix").send_keys("x y")
    page.wait_for("#message", "No name starts with “usage/x y”")
    assert page.read_all("#total") == []


def test_kinds_are_offered_instead_of_being_added_up(page, site):
    page.open(site)
    assert page.read_all("#kinds a") == ["Daily (3)", "Monthly (2)", "Plain (1)"]
    assert page.read("#coverage").endswith("so far (UTC) Sum of 3 daily counters")
    page.click("#kinds a", "Monthly")
    page.click("#presets a", "Last month")
    page.wait_for_total(7000)
    assert page.read("#coverage") == f"{last_month():%B %Y} (UTC) Sum of 2 monthly counters"
    assert page.read_rows() == ["usage/globex 4,000", "usage/acme 3,000"]
    page.click("#kinds a", "Plain")
    page.wait_for_total(51)
    assert page.read("#coverage") == "All time Plain counter"


def test_poll_does_not_change_the_kind(page, node):
    node.post("/increment/orders")
    page.open(node)
    node.post("/increments", json={"a@1d": 5, "b@1d": 5})
    page.wait_for("#kinds a", "Daily (2)")
    assert page.read("#kinds [aria-current=true]") == "Plain (1)"


def test_clicks_add_up_while_the_report_is_loading(page, site):
    page.open(site)
    with page.hold_requests("*/kinds?*"):
        page.click("#presets a", "7 days")
        page.click("#rows a", "views/")
    page.wait_for_total(33)


def test_long_list_grows_on_request(page, node):
    node.post("/increments", json={str(number): number for number in range(1, 100)})
    page.open(node)
    assert page.read_rows() == [f"{number} {number}" for number in range(99, 74, -1)]
    page.click("#more a")
    wait_until(lambda: len(page.read_rows()) == 99)


# Downloading.


def test_csv_covers_the_filter(page, site):
    page.open(site, "prefix=views/blog/")
    assert page.download() == [
        "name,start,count",
        f"views/blog/a@1d:400,{days_ago(0)}T00:00:00Z,2",
        f"views/blog/b@1d:400,{days_ago(6)}T00:00:00Z,20",
    ]


def test_csv_is_never_that_of_the_previous_view(page, site):
    page.open(site, "window=1mo")
    with page.hold_requests("*/kinds?*"):
        page.click("#presets a", "Last month")
        page.find("#download").click()
    assert [line.split(",")[-1] for line in page.download()] == ["count", "3000", "4000"]


# Saying what a number covers.


def test_period_is_widened_to_whole_windows(page, site):
    page.open(site, f"prefix=usage/&period={last_month()}..{last_month()}")
    page.wait_for_total(7000)
    assert page.read("#coverage").startswith(f"{last_month():%B %Y}")
    assert page.read(".notes") == "A month cannot be split, so this covers more than you chose."


def test_short_retention_is_shown(page, node, axe):
    count(node, days_ago(0), {"long@1d:400": 2, "short@1d:3": 1})
    page.open(node)
    assert page.read(".notes").startswith("Incomplete: the history of 1 counter is shorter")
    assert page.read_rows() == ["long 2", "short incomplete 1"]
    page.click(".value", "1")
    page.wait_for("#rows .notes", "History is kept for only 3 days")
    page.check_layouts(axe)


def test_expired_period_is_not_shown_as_zero(page, node):
    node.post("/increment/visits@1h:2")
    page.open(node, "period=2020-01-01..2020-01-02")
    assert page.read("#message").startswith("There is no history for this period")


def test_long_names_and_huge_values_are_readable(page, node, axe):
    names = [LONG_NAME, "<b>\"ü\" & '日'</b>/x%2F+y"]
    node.post("/increments", json={f"{name}@1d": MAX_AMOUNT for name in names})
    node.post("/increment/minus@1d?amount=-1")
    page.open(node)
    page.wait_for_total(2 * MAX_AMOUNT - 1)
    assert {name.replace(" ", "") for name in page.read_all(".line .name")} == {
        name.replace(" ", "") for name in [*names, "minus"]
    }
    page.click(".value")
    page.click("#rows .add")
    page.click("li:nth-child(2) .value")
    page.click("li:nth-child(2) .add")
    page.wait_for_total(2 * MAX_AMOUNT + 1)
    page.check_layouts(axe)


# The first visit.


def test_first_visit(page, cluster, axe):
    page.open(cluster[0])
    page.wait_for("#health", "3 nodes up")
    assert page.read(".command") == f"curl -X POST {cluster[0].url}/increment"
    page.check_layouts(axe)
    cluster[1].post("/increment?amount=2")
    page.wait_for_total(2)
    page.find("rect.past:not([height='0%'])")
    page.click(".add")
    page.wait_for_total(3)
    wait_until(lambda: cluster[2].count() == 3)


def test_default_counter_comes_before_a_few_daily_ones(page, node):
    node.post("/increments", json={"default": 2, "a@1d": 7, "b@1d": 12, "c@1d": 2})
    page.open(node)
    page.click("#summary .add")
    page.wait_for_total(3)
    assert page.read_all("#kinds a") == ["Daily (3)", "Plain (1)"]


def test_stray_default_counter_does_not_hide_real_data(page, node):
    node.post("/increments", json={"default": 2, **{f"{n}@1d": 1 for n in range(700)}})
    page.open(node)
    page.wait_for_total(700)


def test_live_chart_leaves_out_what_it_did_not_see(page, site):
    page.open(site, "window=none")
    page.click("#kinds a", "Daily")
    page.wait_for_total(133)
    site.post("/increment/orders?amount=1000")
    page.click("#kinds a", "Plain")
    page.wait_for_total(1051)
    assert page.read_all("#summary .scale span") == ["0", "1", "2"]


def test_default_counter_is_open_among_others(page, node):
    node.post("/increments", json={"default": 1, "visits": 5})
    page.open(node)
    page.click("#rows .add")
    page.wait_for_total(7)
    page.click(".value", "2")
    wait_until(lambda: not page.read_all("#rows .panel"))


# A counter's detail.


def test_detail_opens_in_view_on_a_phone(page, node):
    node.post("/increments", json={f"user/{number}@1d": number for number in range(1, 26)})
    page.set_layout(390, "light", height=700)
    page.open(node)
    page.click("li:nth-child(20) .value")
    script = "return arguments[0].getBoundingClientRect()"
    box = page.browser.execute_script(script, page.find("li:nth-child(20):has(.panel)"))
    assert 0 <= box["top"] < box["bottom"] <= 700


def test_quick_second_click_closes_the_detail(page, site):
    page.open(site)
    with page.hold_requests("*/kinds?*"):
        page.click(".value", "111")
        page.click(".value", "111")
    assert page.browser.current_url.endswith("#counter=")


def test_detail_stays_open_when_its_counter_leaves_the_list(page, node):
    node.post("/increment/small")
    node.post("/increment/large?amount=5")
    page.open(node, "counter=small")
    node.post("/increments", json={str(number): 2 for number in range(30)})
    page.wait_for("#ranking-title", "Top 25")
    assert page.read("li:has(.panel) .line") == "small 1"


def test_link_opens_a_counter_outside_the_list(page, node):
    node.post("/increments", json={str(number): 1 for number in range(40)})
    node.post("/increments", json={f"user/{number}@1d": number for number in range(1, 31)})
    page.open(node, "counter=user/2@1d")
    assert page.read("li:has(.panel) .line") == "user/2 2"


def test_rows_do_not_move_under_the_pointer(page, node):
    node.post("/increments", json={"orders": 5, "views": 3})
    page.open(node)
    page.hover(".value")
    node.post("/increment/views?amount=10")
    page.wait_for_total(18)
    assert page.read_rows() == ["orders 5", "views 13"]
    page.hover("#total")
    wait_until(lambda: page.read_rows() == ["views 13", "orders 5"])


def test_one_window_is_set_after_a_confirmation(page, site, axe):
    page.open(site, "period=7-days&counter=views/home@1d")
    page.click("#rows .set")
    page.check_layouts(axe)
    page.click("dialog option", ": 10")
    page.find("dialog input").send_keys("1,000")
    page.click(".confirm")
    page.wait_for_total(1023)
    assert site.count(f"views/home@1d?at={days_ago(6)}") == 1000
    assert site.count("views/home@1d") == 1


def test_counter_is_deleted_after_a_confirmation(page, site):
    page.open(site, "counter=views/home@1d")
    page.click("#rows .delete")
    page.click(".cancel")
    assert site.count("views/home@1d") == 1
    page.click("#rows .delete")
    page.click(".confirm")
    page.wait_for_total(22)
    assert page.read_rows() == ["views/blog/b 20", "views/blog/a 2"]


def test_rejected_write_is_explained(page, node):
    node.post("/increment/orders")
    page.open(node)
    page.click(".set")
    page.find("dialog input").send_keys("9" * 30)
    page.click(".confirm")
    assert page.read("dialog .error")
    assert node.count("orders") == 1


def test_plain_counter_is_deleted(page, node):
    node.post("/increments", json={"orders": 5, "views": 3})
    page.open(node, "counter=orders")
    page.click("#rows .delete")
    page.click(".confirm")
    page.wait_for_total(3)
    assert node.get("/counts").json()["counts"] == {"views": 3}


def test_slow_write_is_sent_once_and_leaves_later_dialogs_alone(page, node):
    node.post("/increment/orders")
    page.open(node)
    page.click(".set")
    page.find("dialog input").send_keys("7")
    with page.hold_requests("*/reset/*"):
        page.click(".confirm")
        assert not page.find(".confirm").is_enabled()
        page.click(".cancel")
        page.click(".delete")
    page.wait_for_total(7)
    assert page.read_all("dialog h2") == ["Delete orders?"]


def test_write_without_a_response_is_not_called_a_failure(page, node):
    page.open(node)
    with page.fail_requests("*/increment/*"):
        page.click(".add")
        page.wait_for("dialog", "the change may have been made")
    assert page.read("dialog h2") == "The +1 was not confirmed"
