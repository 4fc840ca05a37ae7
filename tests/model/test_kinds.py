"""What every kind of counter has to do. A new kind fails here until all parts know of it."""

import re

import pytest
from counter_client import Counters
from counter_client.buffer.sums import time_bucket

from counter.model.kinds import KIND_BY_TAG
from tests.helpers import (
    PROGRAM,
    add,
    count,
    new_store,
    reset,
    run_node,
    sync,
    wait_until,
    write_private,
)

pytestmark = [pytest.mark.quick, pytest.mark.parametrize("tag", KIND_BY_TAG)]


def report(node, name, number):
    """Send a number as the amount or as the member, whichever the counter takes."""
    tag = name.partition("@1d")[2]
    parameter = "member" if KIND_BY_TAG[tag].takes_members else "amount"
    assert node.post(f"/increment/{name}?{parameter}={number}").ok


def test_a_write_that_races_a_reset_counts_as_if_it_came_later(tag):
    name = f"a@1d{tag}"
    first, second = ("5", "7") if KIND_BY_TAG[tag].takes_members else (5, 7)
    a, b, alone = new_store(), new_store(), new_store()
    add(a, name, first)
    sync(a, b)
    reset(b, name)
    add(a, name, second)
    sync(a, b)
    add(alone, name, second)
    assert count(a, name) == count(b, name) == count(alone, name)


def test_only_a_sum_has_bounds(tag, node):
    assert node.post(f"/increment/a@1d{tag}?max=5").ok == KIND_BY_TAG[tag].is_additive


def test_a_visitor_cannot_send_an_amount(tag, tmp_path):
    tokens = write_private(tmp_path / "tokens", f"count - a/@1d{tag}\n")
    with run_node(token_file=tokens) as node:
        wait_until(lambda: node.get("/readyz").ok)
        assert not node.post(f"/increment/a/b@1d{tag}", json={"amount": 9}).ok


def test_a_buffer_counts_like_single_writes(tag, noon, node):
    with Counters(node.url, timeout=60, deadline=60) as counters, counters.buffer() as buffer:
        for number in (10, 12):
            report(node, f"single@1d{tag}", number)
            if KIND_BY_TAG[tag].takes_members:
                buffer.add_member(f"buffered@1d{tag}", str(number))
            else:
                buffer.add(f"buffered@1d{tag}", number)
        assert buffer.flush(timeout=60)
    assert node.count(f"buffered@1d{tag}") == node.count(f"single@1d{tag}") > 0


def test_the_client_finds_the_unit(tag):
    assert time_bucket(f"a@1s{tag}", now=1000) == 1000


def test_openapi_allows_the_name(tag, node):
    components = node.get("/openapi.json").json()["components"]
    assert re.search(components["schemas"]["Name"]["pattern"], f"a@1d{tag}")
    assert re.search(components["parameters"]["window"]["schema"]["pattern"], f"1d{tag}")


def test_the_dashboard_and_the_docs_have_an_example(tag):
    """A sum's tag is empty, so look for a whole suffix that no other tag follows."""
    for path in ("counter/dashboard/groups.js", "docs/api.md"):
        text = (PROGRAM.parent / path).read_text("utf-8")
        assert re.search(f"1d{tag}(?!:)", text), path
