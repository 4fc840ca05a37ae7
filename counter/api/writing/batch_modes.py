"""?mode, which makes a batch (POST /increments) set or delete its counters instead of adding.

mode=add            Add each amount to its counter. This is the default.
mode=set            Replace each count with the amount.
mode=delete         Erase each counter, with all of its windows. The amounts must be 0.
mode=delete-empty   Likewise, but reject any counter that has counts.
"""

from counter.api.params import Query
from counter.errors import Invalid
from counter.model.names import PLAIN, Width
from counter.model.windows import Calendar, Span
from counter.store.operations import Action, Entry

ACTION_BY_MODE = {
    "add": Action.INCREMENT,
    "set": Action.RESET,
    "delete": Action.DELETE,
    "delete-empty": Action.DELETE_EMPTY,
}


def parse_action(query: Query) -> Action:
    """Return the action that ?mode selects. Raises Invalid for an unknown mode."""
    return ACTION_BY_MODE[query.choice("mode", *ACTION_BY_MODE)]


def check_erasing_entry(calendar: Calendar, entry: Entry, action: Action) -> None:
    """Raise Invalid if an entry of a reset or a deletion would erase more than it seems to."""
    if action.is_deletion and (entry.at or entry.amount):
        raise Invalid(f"mode={action.value} erases all windows, so give the amount 0 and no time")
    if entry.at:
        _require_start_of_window(calendar, entry.name.width, entry.at)


def _require_start_of_window(calendar: Calendar, width: Width, at: Span) -> None:
    """Raise Invalid if the counter is windowed, and `at` is not the start of a window.

    ?mode=set overwrites a whole window. A time in mid-window suggests that the amount is for a
    different interval, such as a day in another time zone.
    """
    window = calendar.window_at(width, at.first)
    if width is not PLAIN and calendar.start_of(width, window) != at.first:
        start = calendar.label(width, window)
        raise Invalid(f"to set a window, give the time at which it starts: {start}")
