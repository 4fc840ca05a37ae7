"""Lets tests share a browser without inheriting anything from each other.

A new tab for each test would do that, but would add about a quarter to its CPU time. So a test
gets the tab of the last one if that tab can be cleaned, and otherwise a new one.
"""

import contextlib
from unittest.mock import patch
from urllib.parse import urlsplit

from tests.dashboard.page import BLANK, Page

# Returns the origin whose session storage is now empty, or null on a page that has no storage.
CLEAR_SESSION_STORAGE = """
if (origin === "null") return null;
sessionStorage.clear();
return origin;
"""


@contextlib.contextmanager
def isolate(browser, downloads):
    """Set up a desktop browser that downloads to a folder, and clean it after the block."""
    send = browser.execute_cdp_cmd
    page = Page(browser)
    page.set_layout(1280, "light")
    page.set_zone("Pacific/Kiritimati")  # far from the nodes' zones, which alone may matter
    send("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(downloads)})
    send("Page.resetNavigationHistory", {})
    page.list_errors()  # This discards those of earlier tests.

    with patch.object(browser, "execute_cdp_cmd", wraps=send) as own_commands:
        yield

    origins = list_visited_origins(browser)
    for origin in origins:
        storage = {"origin": origin, "storageTypes": "cookies,local_storage"}
        send("Storage.clearDataForOrigin", storage)

    # Session storage belongs to the tab, and only a page of the same origin can clear it. A test's
    # own CDP command may have changed anything, such as the scripts that run in each new page.
    uncleared_origins = origins - {browser.execute_script(CLEAR_SESSION_STORAGE)}
    if uncleared_origins or own_commands.called or len(browser.window_handles) > 1:
        replace_tabs(browser)
    else:
        browser.get(BLANK)


def list_visited_origins(browser):
    history = browser.execute_cdp_cmd("Page.getNavigationHistory", {})
    urls = [urlsplit(entry["url"]) for entry in history["entries"]]
    return {f"{url.scheme}://{url.netloc}" for url in urls if url.scheme in ("http", "https")}


def replace_tabs(browser):
    old_tabs = browser.window_handles
    browser.switch_to.new_window("tab")
    new_tab = browser.current_window_handle
    for tab in old_tabs:
        browser.switch_to.window(tab)
        browser.close()
    browser.switch_to.window(new_tab)
