"""Matching and grouping counters by the segments of their names, which slashes separate.

    match=tokens/*/gpt         selects tokens/acme/gpt@1mo and tokens/zeta/gpt@1mo
    match=tokens/*/*&by=3      adds these two counters up as the group tokens/*/gpt@1mo

A group's name is a pattern that matches its counters. The name includes the suffix, so counters of
different suffixes never share a group. Names with too few segments for `by` form their own group.
"""

import re
from collections.abc import Callable

from counter.errors import Invalid
from counter.model.names import parse_name

POSITIONS = re.compile("[1-9][0-9]?(,[1-9][0-9]?){0,9}")  # up to ten numbers from 1 to 99
STAR_WITHIN_SEGMENT = re.compile(r"\*[^/]")

GroupOf = Callable[[str], str]  # Takes the name of a counter, and returns that of its group.


def compile_pattern(text: str) -> re.Pattern[str]:
    """Compile the value of ?match to a regex for canonical names. Raises Invalid.

    A * stands for the rest of a segment, and a final * for the rest of the name. A pattern without
    a suffix matches counters of every suffix.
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
    """Return the function that names a counter's group.

    For the pattern tokens/*/* and by=3, it turns tokens/acme/gpt@1mo into tokens/*/gpt@1mo.

    Args:
        pattern: A pattern that all of the counters match.
        by: The positions of the segments that the counters of a group share, such as "2,3".

    Raises:
        Invalid: `by` is malformed.
    """
    if not POSITIONS.fullmatch(by):
        raise Invalid("by takes the positions of segments, counted from 1, such as 2 or 2,3")
    indexes = {int(position) - 1 for position in by.split(",")}

    pattern_base, _, _ = pattern.partition("@")
    template = pattern_base.split("/")
    while len(template) <= max(indexes):
        template.append("*")
    replaces_last_segment = len(template) - 1 in indexes

    def group_of(counter: str) -> str:
        base, at_sign, suffix = counter.partition("@")
        segments = base.split("/")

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
    """Return the name of the group of all counters with the same suffix, such as *@1mo."""
    _, at_sign, suffix = counter.partition("@")
    return f"*{at_sign}{suffix}"
