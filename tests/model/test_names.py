"""Counter names and widths."""

import pytest

from counter.errors import Invalid
from counter.model.names import PLAIN, normalize_prefix, parse_name, suffix_of

pytestmark = pytest.mark.quick

VALID = ["visits", "...", ".hidden/.git", "a b", 'quote"and\\backslash', "ü" * 128]
VALID += ["blog/über-uns", "\N{MAN}\N{ZERO WIDTH JOINER}\N{WOMAN}", "/", "/a", "a/", "a//b"]
VALID += ["visits@1h", "views/@1d", "a@1w", "a@7d", "a@12mo", "a@366d"]

INVALID = ["", ".", "..", "a/../b", "a/.", "/..", "ü" * 129, "./a@1h"]
INVALID += ["a\nb", "a\x7f", "a\x85", "a\u2028", "\ud800", "user@example.org"]
INVALID += ["w@", "w@0h", "w@01h", "w@367d", "a@13mo", "a@53w", "@1h", "a@b@1h"]


@pytest.mark.parametrize("text", VALID)
def test_a_valid_name_is_stored_as_it_is_written(text):
    assert parse_name(text).counter == text


@pytest.mark.parametrize("text", INVALID)
def test_an_invalid_name_is_rejected(text):
    with pytest.raises(Invalid, match="window"):
        parse_name(text)


@pytest.mark.parametrize(
    ("text", "counter"),
    [("a/b@60m", "a/b@1h"), ("a@86400s", "a@1d"), ("a@90s", "a@90s"), ("a@168h", "a@7d")],
)
def test_a_width_has_one_canonical_spelling(text, counter):
    name = parse_name(text)
    assert (name.text, name.counter) == (text, counter)
    assert suffix_of(counter) == name.suffix


def test_a_name_without_a_width_is_plain():
    assert parse_name("visits").width is suffix_of("visits").width is PLAIN


@pytest.mark.parametrize(
    "prefix", ["", "a/", "a/.", "a/..", "a@", "a@15", "a@1d:unique", "a" * 256]
)
def test_a_prefix_is_valid_if_a_name_can_start_with_it(prefix):
    assert normalize_prefix(prefix) == prefix


@pytest.mark.parametrize(
    "prefix",
    ["@", "@1d", "a@b", "a@1d/", "a@163.com", "a@0", "a@@", "./", "a/.@", "a\n", "a" * 257],
)
def test_a_prefix_that_no_name_can_have_is_refused(prefix):
    with pytest.raises(Invalid):
        normalize_prefix(prefix)
