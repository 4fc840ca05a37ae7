"""Which names counters may have."""

import pytest

from counter.crdt.windows import expiry_time, is_counter_name, listed_name, resolve_name

HOUR = 3600


GOOD = ["visits", "...", ".hidden/.git", "a b", 'quote"and\\backslash', "ü" * 128]
GOOD += ["blog/über-uns", "\N{MAN}\N{ZERO WIDTH JOINER}\N{WOMAN}"]
GOOD += ["visits@1h:60/490512", "blog/visits@1h:60/490512"]

BAD = ["", "/", "a//b", "/a", "a/", ".", "..", "a/../b", "a/.", "ü" * 129]
BAD += ["a\nb", "a\x7f", "a\x85", "a\u2028", "\ud800"]
BAD += ["user@example.org", "visits@1h", "visits@60m:60/1", "visits@1h:60/01", "a//b@1h:60/1"]


@pytest.mark.parametrize("name", GOOD)
def test_a_name_may_be_nearly_any_text(name):
    assert is_counter_name(name)


@pytest.mark.parametrize("name", BAD)
def test_some_names_are_refused(name):
    assert not is_counter_name(name)


def test_a_name_with_parts_can_have_windows():
    window = resolve_name("blog/visits@60m", 5 * HOUR)
    assert window == "blog/visits@1h:60/5"
    assert listed_name(window) == "blog/visits@1h"
    assert expiry_time(window) == (5 + 1 + 60) * HOUR
