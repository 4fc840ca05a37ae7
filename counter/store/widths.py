"""The limit on how many different widths a node's counters may have.

Expiry, reports and the check of --max-counters all do some work for each width, and a width leaves
a cutoff behind even once its counters have expired. So a caller that computes its widths, as in
job@1001s and job@1002s, would slow down everyone for good.

Usual widths such as 15m are few, and are exempt, so that such a caller cannot block them.
"""

from counter.errors import Invalid
from counter.model.names import PLAIN, Name, Width
from counter.store.state import State

USUAL_SIZES = {PLAIN.size, *range(1, 31), 45, 60, 90, 365}  # in any unit
MAX_UNUSUAL_WIDTHS = 50


def admit(state: State, name: Name, new_widths: set[Width]) -> None:
    """Raise Invalid if the store has no room for a name's unusual width. This needs the lock.

    `new_widths` has the widths that earlier entries of the same write add, and gains this one.
    """
    if name.suffix in state.index.by_newest_window:
        return  # Some counter already has this width.

    unusual = _list_unusual(state) | new_widths
    if name.width not in unusual and len(unusual) >= MAX_UNUSUAL_WIDTHS:
        raise Invalid(
            f"this node has too many different widths to accept {name.width.text};"
            " use a width with a number of up to 30, such as 15m or 1d"
        )
    new_widths.add(name.width)


def _list_unusual(state: State) -> set[Width]:
    """Return the unusual widths that a store has, or once had."""
    suffixes = [*state.index.by_newest_window, *state.cutoffs.suffixes()]
    return {suffix.width for suffix in suffixes if suffix.width.size not in USUAL_SIZES}
