"""The limit on how many different widths a node's counters may have.

Expiry, reports and the check of --max-counters all do some work for each width, and a width leaves
a cutoff behind even once its counters have expired. So a caller that computes its widths, as in
job@1001s and job@1002s, would slow down everyone for good.

Usual widths such as 15m are few, and are exempt, so that such a caller cannot block them.
"""

from counter.errors import Invalid
from counter.model.names import PLAIN, Width
from counter.store.state import State

USUAL_SIZES = {PLAIN.size, *range(1, 31), 45, 60, 90, 365}  # in any unit
MAX_UNUSUAL_WIDTHS = 50


def admit(width: Width, unusual: set[Width]) -> None:
    """Add a width to a set of unusual widths, or raise Invalid if the set is full."""
    if width not in unusual and len(unusual) >= MAX_UNUSUAL_WIDTHS:
        raise Invalid(
            f"this node has too many different widths to accept {width.text};"
            " use a width with a number of up to 30, such as 15m or 1d"
        )
    unusual.add(width)


def list_unusual(state: State) -> set[Width]:
    """Return the unusual widths that a store has, or once had. This needs the store's lock."""
    suffixes = [*state.index.by_newest_window, *state.cutoffs.suffixes()]
    return {suffix.width for suffix in suffixes if suffix.width.size not in USUAL_SIZES}
