"""Where the dashboard's controls are, and how its charts are drawn."""

import itertools

import pytest

from tests.helpers import start_firefox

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


# Returns the red values of the pixels down the middle of a PNG image.
READ_MIDDLE_COLUMN = """
const [png, done] = arguments;
createImageBitmap(new Blob([Uint8Array.fromBase64(png)])).then(image => {
  const context = new OffscreenCanvas(image.width, image.height).getContext("2d");
  context.drawImage(image, 0, 0);
  const {data} = context.getImageData(image.width / 2, 0, 1, image.height);
  done([...data].filter((_, index) => index % 4 === 0));
});
"""


def test_firefox_draws_a_partial_bar_with_stripes(node):
    from tests.dashboard.page import Page  # needs Selenium, which is optional

    node.post("/increment/views@1d").raise_for_status()
    with start_firefox() as browser:
        page = Page(browser)
        page.open(node, "counter=views@1d&period=7-days")
        png = page.find(".partial").screenshot_as_base64
        reds = browser.execute_async_script(READ_MIDDLE_COLUMN, png)

    middle = (min(reds) + max(reds)) / 2
    bands = list(itertools.groupby(red > middle for red in reds))
    assert len(reds) / len(bands) < 5  # the average height of a stripe or a gap, in pixels
