"""Turning arbitrary text into counter names."""

from counter_client import (
    escape_name,
)

from counter.model.names import parse_name


def test_escaped_names_are_valid_and_distinct():
    texts = ["/@a", "/%40a", "..", "a/./b", "a\n", "\udcff", "ü" * 200, "ü" * 201, "/." * 200]
    names = set(map(escape_name, texts))
    assert len(names) == len(texts)
    assert not any("@" in name for name in names)
    assert {parse_name(name).counter for name in names} == names
    assert escape_name("views//über uns/") == "views//über uns/"
