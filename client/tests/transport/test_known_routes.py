"""A call to a route that origin.py does not know could never succeed, so these tests find it."""

import ast
import inspect
import re
from pathlib import Path

import counter_client
import pytest
from counter_client.transport import origin
from counter_client.transport.messages import Request

pytestmark = pytest.mark.quick

# These functions pass a path on to `Request`. The values complete what their callers give.
HELPERS = {"_counter_request": "{0} {1}/NAME", "_report": "GET {0}"}


def list_calls(tree):
    """Yield the name and the arguments of each call, except for those within the HELPERS."""
    for node in ast.iter_child_nodes(tree):
        if isinstance(node, ast.FunctionDef) and node.name in HELPERS:
            continue
        if isinstance(node, ast.Call):
            yield ast.unparse(node.func).rpartition(".")[2], node.args
        yield from list_calls(node)


def list_routes(source):
    """Yield the route of each request that some Python code builds, such as "GET /count/..."."""
    templates = HELPERS | {"Request": "{0} {1}"}
    for name, arguments in list_calls(ast.parse(source)):
        if name in templates:
            texts = [ast.unparse(argument).lstrip("f").strip("'\"") for argument in arguments]
            yield Request(*templates[name].format(*texts).split(" ", 1)).route


def test_the_search_finds_each_way_to_build_a_request():
    source = """
Request("POST", f"/peers/{id}/forget")
_counter_request("DELETE", "/count", name)
self._report("/sum", prefix, options)
"""
    assert list(list_routes(source)) == ["POST /peers/...", "DELETE /count/...", "GET /sum"]


def test_the_check_knows_exactly_the_routes_that_the_client_calls():
    files = Path(counter_client.__file__).parent.rglob("*.py")
    sources = [file.read_text("utf-8") for file in files]
    senders = [source for source in sources if "messages import" in source]

    called = {route for source in senders for route in list_routes(source)}
    assert called == set(re.findall(r'"([A-Z]+ /.*?)"', inspect.getsource(origin)))
