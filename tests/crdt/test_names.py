"""Counter names and window boundaries."""

from datetime import datetime

import pytest

from counter.crdt.windows import (
    canonical_name,
    check_names,
    check_stored_names,
    expiry_time,
    parse_series,
    resolve_name,
)

HOUR = 3600

VALID = ["visits", "...", ".hidden/.git", "a b", 'quote"and\\backslash', "ü" * 128]
VALID += ["blog/über-uns", "\N{MAN}\N{ZERO WIDTH JOINER}\N{WOMAN}", "/", "/a", "a/", "a//b"]
VALID += ["visits@1h:60/490512", "views/@1d:60/1", "a@1w:60/1", "a@7d:60/1", "a@12mo:1/1"]

INVALID = ["", ".", "..", "a/../b", "a/.", "/..", "ü" * 129]
INVALID += ["a\nb", "a\x7f", "a\x85", "a\u2028", "\ud800", "user@example.org"]
INVALID += [
    pytest.param("a@1h", id="a series rather than one of its windows"),
    pytest.param("a@60m:60/1", id="non-canonical width"),
    pytest.param("a@1h:60/01", id="leading zero in the index"),
    pytest.param("./a@1h:60/1", id="dot segment"),
    pytest.param("a@13mo:1/1", id="too many months"),
    pytest.param("a@53w:1/1", id="too many weeks"),
]


def unix_time(date):
    return datetime.fromisoformat(f"{date}T00:00+00:00").timestamp()


@pytest.mark.parametrize("name", VALID)
def test_valid_stored_name(name):
    check_stored_names([name])
    check_stored_names(["before", name, "after@1h:60/1"])


@pytest.mark.parametrize("name", INVALID)
def test_invalid_stored_name(name):
    for names in ([name], ["before", name, "after@1h:60/1"]):
        with pytest.raises(ValueError, match="window"):
            check_stored_names(names)


@pytest.mark.parametrize("name", ["w@", "w@0h", "w@1h:1001", "w@367d", "@1h", "a@b@1h"])
def test_invalid_series_is_rejected(name):
    with pytest.raises(ValueError, match="window"):
        check_names([name])


def test_name_with_slashes_can_have_windows():
    window = resolve_name("blog/visits@60m", 5 * HOUR)
    assert window == "blog/visits@1h:60/5"
    assert canonical_name(window) == "blog/visits@1h"
    assert expiry_time(window) == (5 + 1 + 60) * HOUR


@pytest.mark.parametrize(
    "width, start, end",
    [
        ("1mo", "2028-02-01", "2028-03-01"),
        ("1mo", "2026-12-01", "2027-01-01"),
        ("3mo", "2026-10-01", "2027-01-01"),
        ("1w", "2026-12-28", "2027-01-04"),
        ("7d", "2026-12-24", "2026-12-31"),
    ],
)
def test_window_boundaries(width, start, end):
    series = parse_series(f"usage@{width}").width
    index = series.index_at(unix_time(start))
    assert series.index_at(unix_time(end) - 0.001) == index
    assert series.start_of(index) == unix_time(start)
    assert series.start_of(index + 1) == unix_time(end)


def test_largest_month_index_does_not_overflow():
    assert expiry_time(f"usage@1mo:60/{10**15 - 1}") > unix_time("9999-12-31")
