"""?match and ?by: wildcard patterns for counter names, and the equivalent of SQL's GROUP BY.

Slashes divide a name into *segments*, numbered from 1. Given the counters tokens/acme/gpt@1mo and
tokens/zeta/gpt@1mo:

    match=tokens/*/gpt         selects both counters
    match=tokens/*/*&by=3      groups by the third segment, and so sums both as tokens/*/gpt@1mo

A group is named by a pattern that matches its counters. That name includes the suffix, so daily and
monthly counters are never added together. Names with too few segments for ?by are grouped
separately from the longer names.
"""

import re
from collections.abc import Callable

from counter.errors import Invalid
from counter.model.names import parse_name

POSITIONS = re.compile("[1-9][0-9]?(,[1-9][0-9]?){0,9}")  # up to ten numbers from 1 to 99
STAR_WITHIN_SEGMENT = re.compile(r"\*[^/]")

GroupOf = Callable[[str], str]  # Maps a counter's name to its group's name.


def compile_pattern(text: str) -> re.Pattern[str]:
    """Compile the value of ?match to a regex for canonical names. Raises Invalid.

    A * matches the rest of one segment, except that a final * also matches any further segments. A
    pattern without a suffix, such as views/*, matches counters with any suffix or none.
    """
    base, at_sign, suffix = parse_name(text).counter.partition("@")
    if STAR_WITHIN_SEGMENT.search(base):  # This rule also keeps the regex from backtracking.
        raise Invalid("* must end a segment, as in match=tokens/*/gpt-4*")

    literals = base.removesuffix("*").split("*")
    regex = "[^/@]*".join(re.escape(literal) for literal in literals)
    if base.endswith("*"):
        regex += "[^@]*"
    regex += f"@{suffix}" if at_sign else "(@.*)?"
    return re.compile(regex)


def parse_grouping(pattern: str, by: str) -> GroupOf:
    """Parse ?by, and return a function that maps a counter's name to its group's name.

    For the pattern tokens/*/* and by=3, it turns tokens/acme/gpt@1mo into tokens/*/gpt@1mo.

    Args:
        pattern: The value of ?match, or else ?prefix followed by a *.
        by: The positions of the segments to group by, such as "2,3".

    Raises:
        Invalid: `by` is malformed.
    """
    if not POSITIONS.fullmatch(by):
        raise Invalid("`by` takes positions such as 2 or 2,3; in the name a/b/c, position 2 is b")
    indexes = {int(position) - 1 for position in by.split(",")}

    pattern_base, _, _ = pattern.partition("@")
    template = pattern_base.split("/")
    while len(template) <= max(indexes):
        template.append("*")
    replaces_last_segment = len(template) - 1 in indexes

    def group_of(counter: str) -> str:
        base, at_sign, suffix = counter.partition("@")
        segments = base.split("/")

        # Start from the pattern, and fill in the counter's own segments at the positions in `by`.
        name = template[: len(segments)]
        for index in indexes:
            if index < len(name):
                name[index] = segments[index]

        # With by=1, orders/eu belongs to the group orders/*, and not to the group orders.
        if replaces_last_segment and len(segments) > len(template):
            name.append("*")
        return "/".join(name) + at_sign + suffix

    return group_of


def group_by_suffix(counter: str) -> str:
    """Map a name such as orders@1mo to the group *@1mo. GET /sum adds up its matches this way."""
    _, at_sign, suffix = counter.partition("@")
    return f"*{at_sign}{suffix}"
