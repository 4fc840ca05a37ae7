"""Adds up what the nodes forecast for an import's batches, to refuse a file that cannot fit.

A dry run checks each batch alone. So 110 batches of new counters would all pass, although only 100
fit, and the import would leave no room for live traffic. But the response to a dry run has a
*forecast*: what the batch would add, and how much room the node has. openapi.json has its fields.

What a batch adds is known only within bounds. For example, a write to an existing window takes more
room only if this node has not written that window before. So there are two sums. The lower one
decides whether to refuse the file, so that no file that fits is refused. The upper one gives the
limit to advise, so that the file fits once the user has followed that advice.
"""

from collections import Counter

from ...transport.results import Fields
from ...values import AnyRow
from ..failures import Stop

# A node measures --max-windows in two ways, and both must fit. This is one window's cost in each.
COST_OF_WINDOW = {"windows": 1, "rows": 10}
# If the sorted rows of a counter span two batches, both forecasts may include the same windows.
MAX_SHARED_WINDOWS = 2


class Forecast:
    """The sum of the forecasts so far.

    Attributes:
        new_counters: The counters that the batches would create.
    """

    def __init__(self) -> None:
        self.new_counters: set[str] = set()
        self._last_name = ""
        self._activated: set[str] = set()  # These would begin to count toward --max-counters.
        self._freed = 0  # This many counters might cease to, because they are set to 0.
        self._min_added: Counter[str] = Counter()  # By each measure of --max-windows.
        self._max_added: Counter[str] = Counter()
        self._sufficient: Counter[str] = Counter()  # For each option, a value that is sure to fit.
        self._exceeded: set[str] = set()  # The options that are sure to be too low.

    def add(self, batch: list[AnyRow], forecast: Fields) -> None:
        """Add the forecast for a batch. Call this in the order in which the batches are written."""
        self._add_counters(forecast)
        self._add_windows(forecast, continues_counter=batch[0].name == self._last_name)
        self._last_name = batch[-1].name

    def _add_counters(self, forecast: Fields) -> None:
        """Check a batch against --max-counters, and then add its counters to the sums."""
        limit = forecast["counters"]
        new = set(forecast["new_counters"]) - self.new_counters
        min_earlier = len(self._activated) - self._freed
        if is_sure_to_exceed(limit, needed=len(new), min_earlier=min_earlier):
            self._exceeded.add("--max-counters")
        self._raise_sufficient("--max-counters", limit, max_added=len(self._activated) + len(new))

        self.new_counters |= new
        self._activated.update(limit["activated"])
        self._freed += limit["freed"]

    def _add_windows(self, forecast: Fields, *, continues_counter: bool) -> None:
        """Check a batch against --max-windows, and then add its windows to the sums.

        `continues_counter` says that the batch begins with the previous batch's last counter.
        """
        new = forecast["new_windows"]
        shared = MAX_SHARED_WINDOWS if continues_counter else 0
        for measure, cost in COST_OF_WINDOW.items():
            limit = forecast[measure]
            if is_sure_to_exceed(limit, needed=new - shared, min_earlier=self._min_added[measure]):
                self._exceeded.add("--max-windows")
            self._raise_sufficient("--max-windows", limit, max_added=self._max_added[measure] + new)

            self._min_added[measure] += limit["min_added"] - shared * cost
            self._max_added[measure] += limit["max_added"]

    def _raise_sufficient(self, option: str, limit: Fields, *, max_added: int) -> None:
        """Make the value to advise for `option` cover what the node uses now, plus `max_added`."""
        in_use = limit["limit"] - limit["room"]
        self._sufficient[option] = max(self._sufficient[option], in_use + max_added)

    def require_room(self) -> None:
        """Stop if the batches certainly do not fit."""
        # A tenth more leaves some room for live traffic.
        values = [f"{name} to {self._sufficient[name] * 11 // 10}" for name in self._exceeded]
        if values:
            advice = f"raise the nodes' {' and '.join(sorted(values))}"
            raise Stop("the nodes have no room for all rows", advice)


def is_sure_to_exceed(limit: Fields, *, needed: int, min_earlier: int) -> bool:
    """Return whether a batch would exceed a limit, even if the earlier batches add their minimum.

    Args:
        limit: The forecast's field for that limit, whose `room` is what is free before the import.
        needed: The counters or windows that the batch would create. A batch that creates none needs
            no room, even if the node is already over its limit.
        min_earlier: The least that the earlier batches add. It is negative if they free room.
    """
    return needed > 0 and min_earlier + needed > limit["room"]
