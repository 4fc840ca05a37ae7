"""Turning arbitrary text into counter names."""

import pytest
from counter_client import escape_name
from counter_client.names import common_prefix, to_url_path

from counter.model.names import parse_name

pytestmark = pytest.mark.quick


def test_escaped_names_are_valid_and_distinct():
    texts = ["/@a", "/%40a", "..", "a/./b", "a\n", "\udcff", "ü" * 200, "ü" * 201, "/." * 200]
    names = set(map(escape_name, texts))
    assert len(names) == len(texts)
    assert not any("@" in name for name in names)
    assert {parse_name(name).counter for name in names} == names
    assert escape_name("views//über uns/") == "views//über uns/"


@pytest.mark.parametrize(
    "name, path",
    [
        ("views/a b?@1d", "views/a%20b%3F%401d"),
        ("views/@1d", "views/%401d"),
        ("a/b%2Fc", "a/b%252Fc"),
        ("a//b", "a%2F%2Fb"),
        ("/a", "%2Fa"),
        ("a/", "a%2F"),
        ("a/../b", "a%2F..%2Fb"),
        ("a/./b", "a%2F.%2Fb"),
    ],
)
def test_slashes_are_encoded_only_where_a_proxy_could_change_the_name(name, path):
    assert to_url_path(name) == path


@pytest.mark.parametrize(
    "names, prefix",
    [(["a/b"], "a/b"), (["a/bc", "a/b"], "a/b"), (["a/bc", "a/c", "a/bd"], "a/"), (["a", "b"], "")],
)
def test_common_prefix(names, prefix):
    assert common_prefix(names) == prefix
