"""The dashboard with a token whose prefix ends in a letter, and so does not cover orders2."""

import pytest

from tests.helpers import wait_until, write_private

pytestmark = pytest.mark.heavy

TOKENS = """
write admin
write shop  orders
read  clerk
write clerk orders
read  kiosk
count kiosk orders@1d
read  gate
count gate  orders
"""
COUNTERS = ["orders", "orders@1d", "orders2", "orders2@1d"]


@pytest.fixture
def node(noon, start_node, tmp_path):
    node = start_node(token_file=write_private(tmp_path / "tokens", TOKENS))
    node.headers["Authorization"] = "Bearer admin"
    node.post("/increments", json=dict.fromkeys(COUNTERS, 2))
    return node


def sign_in(page, node, token, counter):
    page.open(node, f"counter={counter}")
    with page.reloading():
        page.find("#token").send_keys(token, "\n")
    page.wait_for_total(2)


@pytest.mark.parametrize("counter", ["orders", "orders@1d"])
def test_a_token_can_edit_the_counter_that_its_prefix_names(page, node, counter):
    sign_in(page, node, "shop", counter)
    assert page.read("#access") == "Limited to orders"
    assert page.read_all(".actions button") == ["+1", "Set…", "Delete…"]
    page.click(".add")
    wait_until(lambda: node.get(f"/count/{counter}").json()["count"] == 3)


@pytest.mark.parametrize(
    "token, counter, buttons",
    [
        ("clerk", "orders2", []),
        ("kiosk", "orders@1d", ["+1"]),
        ("kiosk", "orders2@1d", []),
        ("gate", "orders", ["+1"]),
        ("gate", "orders@1d", []),
    ],
)
def test_only_covered_counters_have_buttons(page, node, token, counter, buttons):
    """These tokens may read everything, so the page of orders2 is shown."""
    sign_in(page, node, token, counter)
    assert page.read_all(".actions button") == buttons
