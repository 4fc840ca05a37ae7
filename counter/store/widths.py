"""Limits the number of distinct window widths (the 15m in visits@15m) among a node's counters.

Expiry, reports and the check of --max-counters all do some work for each width, and a width's
cutoff row stays in the table even after its counters have expired. So a caller that generates
widths, as in job@1001s, job@1002s and so on, would slow the node down permanently.

A width is *usual* if its size (the 15 in 15m) is in USUAL_SIZES. Usual widths are few and do not
count toward the limit, so a caller that has exhausted it cannot stop others from using 15m or 1d.
"""

from counter.errors import Invalid
from counter.model.names import PLAIN, Name, Width
from counter.store.state import State

USUAL_SIZES = {PLAIN.size, *range(1, 31), 45, 60, 90, 365}  # in any unit
MAX_UNUSUAL_WIDTHS = 50


def admit(state: State, name: Name, new_widths: set[Width]) -> None:
    """Raise Invalid if a name's unusual width would exceed the limit. Needs the store's lock.

    `new_widths` collects the widths that one write introduces, so that they are counted too.
    """
    if name.suffix in state.index.by_newest_window:
        return  # Some counter already has this width.

    unusual = _list_unusual(state) | new_widths
    if name.width not in unusual and len(unusual) >= MAX_UNUSUAL_WIDTHS:
        raise Invalid(
            f"this node has too many different window widths to accept {name.width.text};"
            " use a width with a number of up to 30, such as 15m or 1d"
        )
    new_widths.add(name.width)


def _list_unusual(state: State) -> set[Width]:
    """Return the unusual widths that have a counter or a cutoff."""
    suffixes = [*state.index.by_newest_window, *state.cutoffs.suffixes()]
    return {suffix.width for suffix in suffixes if suffix.width.size not in USUAL_SIZES}
