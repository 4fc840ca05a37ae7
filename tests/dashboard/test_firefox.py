"""The dashboard in Firefox. The other tests run in Chromium."""

import itertools

import pytest

from tests.helpers import start_firefox, wait_until

pytestmark = pytest.mark.heavy


@pytest.fixture(scope="module")
def page(tmp_path_factory):
    """Firefox, which the tests share because it takes seconds to start."""
    from tests.dashboard.page import Page  # needs Selenium, which is optional

    # Firefox saves to the folder Downloads in its home.
    home = tmp_path_factory.mktemp("firefox")
    downloads = home / "Downloads"
    downloads.mkdir()
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("HOME", str(home))
        patch.delenv("XDG_CONFIG_HOME", raising=False)
        browser = start_firefox()
    with browser:
        yield Page(browser, downloads)


def test_user_filters_goes_back_edits_and_downloads(page, noon, node):
    views = {f"views/page{n:02}@1d": 1 for n in range(60)}
    node.post("/increments", json=views | {"views/pricing@1d": 40, "orders": 7}).raise_for_status()
    page.open(node, "period=today")
    assert page.read_totals() == {"views": "100", "orders": "7"}

    page.find("#filter").send_keys("https://example.com/pricing/")
    wait_until(lambda: page.read_totals() == {"views with “/pricing”": "40"})
    page.browser.back()
    wait_until(lambda: page.read_totals() == {"views": "100", "orders": "7"})

    # Back returns to the same place in a list.
    page.click(".tile h2 a", "views")
    page.click(".more a")
    wait_until(lambda: len(page.read_rows()) == 61)
    page.scroll_to(1200)
    page.click("a.name", "page30")
    page.wait_for_total(1)
    page.browser.back()
    wait_until(lambda: page.scroll_top == 1200)
    page.browser.forward()

    page.click(".set")
    page.find("dialog input").send_keys("1,250")
    page.click(".confirm")
    page.wait_for_total(1250)
    assert page.download() == ["name,start,count", "views/page30@1d,2026-12-15T00:00:00Z,1250"]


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


def test_partial_bar_is_drawn_with_stripes(page, node):
    node.post("/increment/views@1d").raise_for_status()
    page.open(node, "counter=views@1d&period=7-days")
    png = page.find(".partial").screenshot_as_base64
    reds = page.browser.execute_async_script(READ_MIDDLE_COLUMN, png)

    middle = (min(reds) + max(reds)) / 2
    bands = list(itertools.groupby(red > middle for red in reds))
    assert len(reds) / len(bands) < 5  # the average height of a stripe or a gap, in pixels
