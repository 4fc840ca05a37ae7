"""The dashboard's periods, filter, total, chart and list."""

from datetime import datetime, timedelta, timezone

import pytest

from tests.helpers import wait_until

pytestmark = pytest.mark.heavy

LONG_NAME = "a/service.europe-west/" + "x" * 234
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
    count(node, days_ago(0), {"views/home@1d": 1, "views/blog/a@1d": 2})
    count(node, days_ago(6), {"views/home@1d": 10, "views/blog/b@1d": 20})
    count(node, days_ago(7), {"views/home@1d": 100})
    count(node, days_ago(0), {"usage/acme@1mo": 7, "orders": 51})
    count(node, last_month(), {"usage/acme@1mo": 3000, "usage/globex@1mo": 4000})
    return node


# Choosing what to see.


def test_total_chart_and_list_follow_the_period(page, site, axe):
    page.open(site, "prefix=views/")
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
    count(node, days_ago(0), {"views@1d": 1})
    today = days_ago(0)
    periods = {
        "Today": (today, today),
        "This week": (days_ago(today.weekday()), today),
        "30 days": (days_ago(29), today),
        "This month": (today.replace(day=1), today),
        "Last month": (last_month().replace(day=1), last_month()),
    }
    page.open(node, "views")
    for label, dates in periods.items():
        page.click("#presets a", label)
        page.wait_for("#presets [aria-current=true]", label)
        shown = [page.find(field).get_property("value") for field in ("#from", "#to")]
        assert shown == [str(day) for day in dates]


def test_two_dates_are_inclusive_and_survive_a_reload(page, site):
    page.open(site, "prefix=views/")
    page.find("#from").send_keys(f"{days_ago(7):%m%d%Y}")
    page.find("#to").send_keys(f"{days_ago(6):%m%d%Y}")
    page.wait_for_total(130)
    assert page.browser.current_url.endswith(f"#prefix=views/&period={days_ago(7)}..{days_ago(6)}")
    page.browser.refresh()
    page.wait_for_total(130)


def test_clicking_a_segment_sets_the_filter(page, site):
    page.open(site, "prefix=views/&period=7-days")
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
    page.wait_for_total(7)
    page.find("#prefix").send_keys("x y")
    page.wait_for("#message", "No name starts with “usage/x y”")
    assert page.read_all("#total") == []


def test_kinds_are_offered_instead_of_being_added_up(page, site):
    count(site, last_month(), {"views/a@1mo": 3000, "views/b@1mo": 4000, "views/total": 51})
    page.open(site, "prefix=views/")
    assert page.read_all("#kinds a") == ["Daily (3)", "Monthly (2)", "Plain (1)"]
    assert page.read("#coverage").endswith("so far Sum of 3 daily counters")
    page.click("#kinds a", "Monthly")
    page.click("#presets a", "Last month")
    page.wait_for_total(7000)
    assert page.read("#coverage") == f"{last_month():%B %Y} Sum of 2 monthly counters"
    assert page.read_rows() == ["views/b 4,000", "views/a 3,000"]
    page.click("#kinds a", "Plain")
    page.wait_for_total(51)
    assert page.read("#coverage") == "All time Plain counter"


def test_poll_does_not_change_the_kind(page, node):
    node.post("/increment/shop/orders")
    page.open(node, "shop/")
    node.post("/increments", json={"shop/a@1d": 5, "shop/b@1d": 5})
    page.wait_for("#kinds a", "Daily (2)")
    assert page.read("#kinds [aria-current=true]") == "Plain (1)"


def test_clicks_add_up_while_the_report_is_loading(page, site):
    page.open(site, "prefix=views/")
    with page.hold_requests("*/kinds?*"):
        page.click("#presets a", "7 days")
        page.click("#rows a", "blog/")
    page.wait_for_total(22)


@pytest.mark.parametrize("fragment", ["", "prefix=views/"])
def test_old_numbers_are_dimmed_while_another_view_loads(page, site, fragment):
    def read_opacity():
        return page.find("#report" if fragment else "#overview").value_of_css_property("opacity")

    page.open(site, fragment)
    with page.hold_requests("*/sum?*"):
        page.click("#presets a", "7 days")
        wait_until(lambda: read_opacity() == "0.4")
    wait_until(lambda: read_opacity() == "1")


def test_long_list_grows_on_request(page, node):
    node.post("/increments", json={f"n/{number}": number for number in range(1, 100)})
    page.open(node, "n/")
    assert page.read_rows() == [f"n/{number} {number}" for number in range(99, 74, -1)]
    page.click("#more a")
    wait_until(lambda: len(page.read_rows()) == 99)


# Downloading.


def test_csv_covers_the_filter(page, site):
    page.open(site, "prefix=views/blog/")
    assert page.download() == [
        "name,start,count",
        f"views/blog/a@1d,{days_ago(0)}T00:00:00Z,2",
        f"views/blog/b@1d,{days_ago(6)}T00:00:00Z,20",
    ]


def test_csv_is_never_that_of_the_previous_view(page, site):
    page.open(site, "prefix=usage/")
    with page.hold_requests("*/kinds?*"):
        page.click("#presets a", "Last month")
        page.find("#download").click()
    assert [line.split(",")[-1] for line in page.download()] == ["count", "3000", "4000"]


# Saying what a number covers.


def test_home_page_is_told_apart_from_the_total(page, node):
    node.post("/increments", json={"views/@1d": 2, "views/about@1d": 1})
    page.open(node, "views/")
    assert page.read_rows() == ["views/ (this exact name) 2", "views/about 1"]


def test_idle_counters_are_counted_separately(page, site):
    page.open(site, "prefix=views/&period=today")
    assert page.read("#coverage").endswith("Sum of 2 daily counters, plus 1 idle")


def test_period_is_widened_to_whole_windows(page, site):
    page.open(site, f"prefix=usage/&period={last_month()}..{last_month()}")
    page.wait_for_total(7000)
    assert page.read("#coverage").startswith(f"{last_month():%B %Y}")
    assert page.read(".notes") == "Rounded to whole months, so this covers more than you chose."


def test_period_is_cut_to_what_every_counter_keeps(page, start_node, axe):
    node = start_node(keep=["a/short@1d=3"])
    count(node, days_ago(0), {"a/long@1d": 2, "a/short@1d": 1})
    count(node, days_ago(4), {"a/long@1d": 100})
    page.open(node, "a/")
    oldest = f"{days_ago(3).day} {days_ago(3):%b}"
    assert page.read(".notes").startswith(f"Counts are kept only since {oldest}")
    assert page.read("#total") == "3"
    page.click(".value", "2")
    assert len(page.read_bars("#rows")) == 4
    assert page.read_rows() == ["a/long 2", "a/short 1"]
    page.check_layouts(axe)
    page.open(node, "a/long")
    assert page.read("#total") == "102"


@pytest.mark.parametrize(
    "period, message",
    [
        ("2020-01-01..2020-01-02", "This period is no longer available. Counts are kept only"),
        ("2999-01-01..2999-01-02", "This period has not begun."),
    ],
)
def test_period_without_windows_is_not_shown_as_zero(page, node, period, message):
    node.post("/increment/visits@1h")
    page.open(node, f"prefix=visits&period={period}")
    assert page.read("#message").startswith(message)
    assert page.read_all("#total") == []


def test_long_names_and_huge_values_are_readable(page, node, axe):
    names = [LONG_NAME, "a/<b>\"ü\" & '日'</b>/x%2F+y"]
    node.post("/increments", json={f"{name}@1d": MAX_AMOUNT for name in names})
    node.post("/increment/a/minus@1d?amount=-1")
    page.open(node, "a/")
    page.wait_for_total(2 * MAX_AMOUNT - 1)
    assert {name.replace(" ", "") for name in page.read_all(".line .name")} == {
        name.replace(" ", "") for name in [*names, "a/minus"]
    }
    page.click(".value")
    page.edit("#rows .add")
    page.click("li:nth-child(2) .value")
    page.find("li:nth-child(2) .panel")
    page.edit("#rows .add")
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
    page.find("rect.whole:not([height='0%'])")
    page.click(".add")
    page.wait_for_total(3)
    wait_until(lambda: cluster[2].count() == 3)


def test_live_chart_leaves_out_what_it_did_not_see(page, site):
    site.post("/increment/views/total?amount=51")
    page.open(site, "prefix=views/&window=none")
    page.click("#kinds a", "Daily")
    page.wait_for_total(133)
    site.post("/increment/views/total?amount=1000")
    page.click("#kinds a", "Plain")
    page.wait_for_total(1051)
    assert page.read_all("#summary .scale span") == ["0", "1", "2"]


# A counter's detail.


def test_detail_opens_in_view_on_a_phone(page, node):
    node.post("/increments", json={f"user/{number}@1d": number for number in range(1, 26)})
    page.set_layout(390, "light", height=700)
    page.open(node, "user/")
    page.click("li:nth-child(20) .value")
    script = "return arguments[0].getBoundingClientRect()"
    box = page.browser.execute_script(script, page.find("li:nth-child(20):has(.panel)"))
    assert 0 <= box["top"] < box["bottom"] <= 700


def test_quick_second_click_closes_the_detail(page, site):
    page.open(site, "prefix=views/")
    with page.hold_requests("*/kinds?*"):
        page.click(".value", "111")
        page.click(".value", "111")
    assert page.browser.current_url.endswith("#prefix=views/")


def test_detail_stays_open_when_its_counter_leaves_the_list(page, node):
    node.post("/increment/n/small")
    node.post("/increment/n/large?amount=5")
    page.open(node, "prefix=n/&counter=n/small")
    node.post("/increments", json={f"n/{number}": 2 for number in range(30)})
    page.wait_for("#ranking-title", "Top 25")
    assert page.read("li:has(.panel) .line") == "n/small 1"


def test_link_opens_a_counter_outside_the_list(page, node):
    node.post("/increments", json={f"user/{number}": 1 for number in range(40)})
    node.post("/increments", json={f"user/{number}@1d": number for number in range(1, 31)})
    page.open(node, "prefix=user/&counter=user/2@1d")
    assert page.read("li:has(.panel) .line") == "user/2 2"


def test_rows_do_not_move_under_the_pointer(page, node):
    node.post("/increments", json={"a/orders": 5, "a/views": 3})
    page.open(node, "a/")
    page.hover(".value")
    node.post("/increment/a/views?amount=10")
    page.wait_for_total(18)
    assert page.read_rows() == ["a/orders 5", "a/views 13"]
    page.hover("#total")
    wait_until(lambda: page.read_rows() == ["a/views 13", "a/orders 5"])


def test_one_window_is_set_after_a_confirmation(page, site, axe):
    page.open(site, "prefix=views/&period=7-days&counter=views/home@1d")
    assert page.read_all(".actions") == []
    page.edit("#rows .set")
    page.check_layouts(axe)
    page.click("dialog option", ": 10")
    page.find("dialog input").send_keys("1,000")
    page.click(".confirm")
    page.wait_for_total(1023)
    assert site.count(f"views/home@1d?at={days_ago(6)}") == 1000
    assert site.count("views/home@1d") == 1


def test_counter_is_deleted_after_a_confirmation(page, site):
    page.open(site, "prefix=views/&counter=views/home@1d")
    page.edit("#rows .delete")
    page.click(".cancel")
    assert site.count("views/home@1d") == 1
    page.edit("#rows .delete")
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
    node.post("/increments", json={"a/orders": 5, "a/views": 3})
    page.open(node, "prefix=a/&counter=a/orders")
    page.edit("#rows .delete")
    page.click(".confirm")
    page.wait_for_total(3)
    assert node.get("/counts").json()["counts"] == {"a/views": 3}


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
