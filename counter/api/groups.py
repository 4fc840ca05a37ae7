"""Choosing counters by the segments of their names, and grouping them.

    match=tokens/*/gpt           tokens/acme/gpt@1mo and tokens/zeta/gpt@1mo
    match=tokens/*/*  by=3       adds those two up as tokens/*/gpt@1mo

A group is named by the pattern that matches its counters, including their width. So counters of
two widths never share a group. Names that are too short for `by` get a group of their own.
"""

import re
from collections import defaultdict
from collections.abc import Iterable

from counter.errors import Invalid
from counter.model.names import parse_name
from counter.store.snapshots import Snapshot

POSITIONS = re.compile("[1-9][0-9]?(,[1-9][0-9]?){0,9}")


def compile_pattern(text: str) -> re.Pattern[str]:
    """Parse a name in which * stands for the rest of a segment or, at the end, for all the rest.

    Without a width, the pattern matches counters of every width. Raises Invalid.
    """
    base, at_sign, width = parse_name(text).counter.partition("@")
    if re.search(r"\*[^/]", base):  # which also keeps matching fast
        raise Invalid("* must end a segment, as in match=tokens/*/gpt-4*")
    regex = "[^/@]*".join(map(re.escape, base.removesuffix("*").split("*")))
    rest = "[^@]*" if base.endswith("*") else ""
    return re.compile(regex + rest + (f"@{width}" if at_sign else "(@.*)?"))


def group(counters: Iterable[Snapshot], pattern: str, by: str) -> list[tuple[str, list[Snapshot]]]:
    """Group the counters that match a pattern by some segments, such as "2,3". Raises Invalid."""
    if not POSITIONS.fullmatch(by):
        raise Invalid("by takes the positions of segments, counted from 1, such as 2 or 2,3")
    positions = {int(position) - 1 for position in by.split(",")}
    template = pattern.partition("@")[0].split("/")
    template += ["*"] * (max(positions) + 1 - len(template))
    groups = defaultdict(list)
    for snapshot in counters:
        base, at_sign, width = snapshot.counter.partition("@")
        actual = base.split("/")
        key = [actual[n] if n in positions else t for n, t in enumerate(template[: len(actual)])]
        if len(actual) > len(template) and len(template) - 1 in positions:
            key.append("*")  # so that orders/eu is not in the same group as orders
        groups["/".join(key) + at_sign + width].append(snapshot)
    return sorted(groups.items())
