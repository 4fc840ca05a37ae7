"""Where the dashboard's controls are."""

import pytest

pytestmark = pytest.mark.heavy


def test_date_form_opens_below_its_button(page, start_at):
    node = start_at("2027-01-09T12:00:00-08:00", time_zone="America/Los_Angeles")
    node.post("/increment/views@1d").raise_for_status()
    page.open(node, "period=30-days")
    assert page.find("#choose-dates").rect["x"] > page.find("#presets").rect["x"]

    page.click("#choose-dates")
    for width in 1280, 800, 390:
        page.set_layout(width, "light")
        page.browser.execute_async_script("requestAnimationFrame(() => setTimeout(arguments[0]))")
        button, form = page.find("#choose-dates").rect, page.find("#dates").rect
        assert 0 <= form["y"] - button["y"] - button["height"] < 20, width
        assert 0 <= form["x"] < button["x"] + button["width"] / 2 < form["x"] + form["width"], width
