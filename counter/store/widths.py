"""The limit on how many different widths a node's counters may have.

Expiry, reports and the check of --max-counters all do some work for each width, and a width leaves
a cutoff behind even once its counters have expired. So a caller that computes its widths, as in
job@1001s and job@1002s, would slow down everyone for good.

Usual widths such as 15m are few, and are exempt, so that such a caller cannot block them.
"""

from counter.errors import Invalid
from counter.model.names import PLAIN, Width
from counter.store.operations import Rejections, Write
from counter.store.state import State

USUAL_SIZES = {PLAIN.size, *range(1, 31), 45, 60, 90, 365}  # in any unit
MAX_UNUSUAL_WIDTHS = 50


def find_rejections(state: State, write: Write) -> Rejections:
    """Return the error for each entry whose width exceeds the limit. Needs the store's lock."""
    rejections: Rejections = {}
    unusual = None  # These are listed once, and only if an entry may bring a new width.
    for position, entry in enumerate(write.entries):
        width = entry.name.width
        if width.size in USUAL_SIZES or entry.name.suffix in state.counts.by_newest_window:
            continue
        if unusual is None:
            unusual = _list_unusual_widths(state)

        if len(unusual) < MAX_UNUSUAL_WIDTHS:
            unusual.add(width)
        elif width not in unusual:
            rejections[position] = Invalid(
                f"this node has too many different widths to accept {width.text};"
                " use a width with a number of up to 30, such as 15m or 1d"
            )
    return rejections


def _list_unusual_widths(state: State) -> set[Width]:
    suffixes = [*state.counts.by_newest_window, *state.cutoffs.suffixes()]
    return {suffix.width for suffix in suffixes if suffix.width.size not in USUAL_SIZES}
