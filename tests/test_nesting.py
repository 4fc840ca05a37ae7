"""Deeply nested JSON is rejected before it is parsed."""

import json
import sys

import pytest

from counter.nesting import MAX_DEPTH, check_nesting
from tests.helpers import PROGRAM
from tests.rpc.test_gateway import PATH, sign

WITH_SMALL_STACKS = (
    "import runpy, sys, threading; threading.stack_size(512 * 1024);"
    f" sys.setrecursionlimit(10**6); runpy.run_path({str(PROGRAM)!r}, run_name='__main__')"
)


def nest(depth, text):
    """Return JSON with this many levels, each of which also contains `text`."""
    value = text
    for level in range(depth):
        value = [text, value, text] if level % 2 else {text: value}
    return json.dumps(value).encode()


@pytest.mark.parametrize("text", ["", "[[[", "]}]}", '"]', "\\", '\\"[', "]\\\\"])
def test_only_brackets_outside_of_strings_count(text):
    check_nesting(nest(MAX_DEPTH, text))
    with pytest.raises(ValueError, match="nested too deeply"):
        check_nesting(nest(MAX_DEPTH + 1, text))


def test_a_node_with_small_thread_stacks_survives_deep_nesting(start_process, monkeypatch):
    monkeypatch.chdir(PROGRAM.parent)
    client = start_process(program=(sys.executable, "-c", WITH_SMALL_STACKS)).client
    text = '{"a":' + "[" * 30_000
    for body in (text.encode(), text.encode("utf-16")):
        assert client.post("/increments", data=body).status_code == 400
        assert client.post(PATH, data=body, headers=sign(body)).status_code == 400
