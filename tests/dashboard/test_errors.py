"""What the dashboard shows when it has no numbers."""

import pytest

from tests.helpers import write_private

pytestmark = pytest.mark.heavy


def paste_token(page, length):
    script = "arguments[0].value = 'x'.repeat(arguments[1])"
    page.browser.execute_script(script, page.find("#token"), length)
    page.click("#sign-in button")


def test_overlong_token_leaves_a_way_to_sign_in(page, start_node, tmp_path):
    page.open(start_node(token_file=write_private(tmp_path / "tokens", "read reader\n")))
    paste_token(page, 70_000)
    page.wait_for("#sign-in", "too long for a token")
    assert page.browser.execute_script("return sessionStorage.length") == 0

    # This token passes the form, but exceeds the node's limit together with the other headers.
    with page.reloading():
        paste_token(page, 32_700)
    page.wait_for(".message", "Headers exceed")
    with page.reloading():
        page.click("#sign-out")
    page.wait_for("#sign-in", "This node requires a token")


# Returns after the page's clock has jumped ahead by a minute, and its timers have had a tick.
SKIP_A_MINUTE = """
const now = Date.now;
Date.now = () => now() + 60_000;
setTimeout(arguments[0], 1000);
"""


def test_error_without_numbers_has_no_age(page, node):
    with page.fail_requests(f"{node.url}/permissions"):
        page.open(node)
    page.wait_for(".message", "did not respond")
    page.browser.execute_async_script(SKIP_A_MINUTE)
    assert page.read_all("#age") == []
