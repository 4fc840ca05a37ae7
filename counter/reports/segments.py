"""Groups counters by the start of their names, so that unrelated ones are not added up.

With no prefix, `views/home@1d` and `views/blog/hello@1d` are in the segment `views/`, and
`visitors@1d` is a segment of its own. With the prefix `views/b`, the second is in `views/blog/`.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from counter.crdt.series import NamedCounter, Series
from counter.reports.totals import PLAIN


@dataclass(slots=True)
class Segment:
    """The counters of one kind whose names agree up to the first slash after a prefix.

    Attributes:
        name: What the names share, including that slash. Without one, it is a counter's whole
            name apart from its window.
        window: Their width, such as "1d", or PLAIN.
        counters: How many there are.
        keep: Their longest retention, in windows; 0 for plain counters.
    """

    name: str
    window: str
    counters: int = 0
    keep: int = 0


def find_segments(counters: Iterable[NamedCounter], prefix: str) -> list[Segment]:
    """Return the segments of counters that start with `prefix`, in order of first appearance."""
    segments: dict[tuple[str, str], Segment] = {}
    for name, counter in counters:
        base, _, width = name.partition("@")
        slash = base.find("/", len(prefix))
        key = (base if slash < 0 else base[: slash + 1], width or PLAIN)
        if key not in segments:
            segments[key] = Segment(*key)
        segment = segments[key]
        segment.counters += 1
        if isinstance(counter, Series):
            segment.keep = max(segment.keep, counter.keep)
    return list(segments.values())
