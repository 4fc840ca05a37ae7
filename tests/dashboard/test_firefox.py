"""The dashboard in Firefox. The other tests run in Chromium."""

import pytest

from tests.helpers import start_firefox, wait_until

pytestmark = pytest.mark.heavy


@pytest.fixture
def page(tmp_path, monkeypatch):
    """Firefox, which downloads to `tmp_path`."""
    from tests.dashboard.page import Page  # needs Selenium, which is optional

    # Firefox saves to the folder Downloads in its home.
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("XDG_CONFIG_HOME", raising=False)
    downloads = tmp_path / "Downloads"
    downloads.mkdir()
    with start_firefox() as browser:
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
