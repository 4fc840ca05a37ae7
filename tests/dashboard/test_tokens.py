"""The dashboard on a node that requires tokens."""

from datetime import datetime, timezone

import pytest

from tests.helpers import wait_until, write_private

pytestmark = pytest.mark.heavy

TOKENS = """
write admin
read  reader
write shop shop/
read  clerk
write clerk shop/
read  kiosk
count kiosk shop/@1d
count beacon
write newcomer new/
"""


@pytest.fixture
def node(start_node, tmp_path):
    node = start_node(token_file=write_private(tmp_path / "tokens", TOKENS))
    node.headers["Authorization"] = "Bearer admin"
    node.post("/increments", json={"orders@1d": 5, "shop/a@1d": 2, "shop/b@1d": 1})
    return node


def sign_in(page, node, token, fragment=""):
    page.open(node, fragment)
    page.find("#token").send_keys(token, "\n")


@pytest.mark.parametrize(
    "token, counter, buttons",
    [
        ("reader", "shop/a@1d", []),
        ("kiosk", "shop/a@1d", ["+1"]),
        ("kiosk", "orders@1d", []),
        ("clerk", "shop/a@1d", ["+1", "Set…", "Delete…"]),
        ("clerk", "orders@1d", []),
    ],
)
def test_only_permitted_actions_are_offered(page, node, token, counter, buttons):
    sign_in(page, node, token, f"counter={counter}")
    page.wait_for("#subject", "All")
    if buttons:
        page.click("summary")
    assert page.read_all(".actions button") == buttons
    assert bool(page.read_all("summary")) == bool(buttons)
    if buttons:
        page.click(".add")
        page.wait_for_total(3)


def test_limited_token_sees_and_downloads_its_prefix(page, node, tmp_path, axe):
    sign_in(page, node, "shop", "period=today")
    page.wait_for_tiles("shop/ 3")
    page.click(".tile h2 a")
    page.wait_for_total(3)
    assert page.read("#access") == "Limited to shop/"
    page.check_layouts(axe)
    page.click("#download")
    today = datetime.now(timezone.utc).date()
    file = tmp_path / f"shop_{today}_{today}.csv"
    assert wait_until(lambda: file.exists() and file.read_text()).splitlines() == [
        "name,start,count",
        f"shop/a@1d,{today}T00:00:00Z,2",
        f"shop/b@1d,{today}T00:00:00Z,1",
    ]


def test_empty_view_suggests_a_name_that_the_token_may_write(page, node):
    sign_in(page, node, "newcomer")
    page.wait_for(".command", f"curl -X POST {node.url}/increment/new/visits -H")
    page.click(".add")
    page.wait_for_total(1)


def test_empty_view_suggests_nothing_to_a_reader(page, start_node, tmp_path):
    sign_in(page, start_node(token_file=write_private(tmp_path / "other", TOKENS)), "reader")
    page.wait_for("#message", "No counters yet.")


@pytest.mark.parametrize("token, reason", [("wrong", "invalid"), ("beacon", "may not read")])
def test_useless_token_is_explained(page, node, token, reason):
    sign_in(page, node, token)
    page.wait_for("#sign-in", reason)


def test_signing_out_asks_for_a_token_again(page, node, axe):
    sign_in(page, node, "reader")
    page.click("#sign-out")
    page.wait_for("#sign-in", "This node requires a token")
    page.check_layouts(axe)
