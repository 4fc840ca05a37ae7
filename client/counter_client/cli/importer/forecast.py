"""Adds up what the nodes forecast for an import's batches, to refuse a file that cannot fit.

A dry run checks each batch alone. So 110 batches of new counters would all pass, although only 100
fit, and the import would leave no room for live traffic. But the response to a dry run has a
*forecast*: what the batch would add, and how much room the node has. openapi.json has its fields.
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
        counters, new = forecast["counters"], set(forecast["new_counters"]) - self.new_counters
        most = len(self._activated)
        self._weigh("--max-counters", counters, len(new), most - self._freed, most + len(new))
        self.new_counters |= new
        self._activated.update(counters["activated"])
        self._freed += counters["freed"]

        needed = forecast["new_windows"]
        shared = MAX_SHARED_WINDOWS if batch[0].name == self._last_name else 0
        self._last_name = batch[-1].name
        for measure, cost in COST_OF_WINDOW.items():
            limit = forecast[measure]
            least, most = self._min_added[measure], self._max_added[measure]
            self._weigh("--max-windows", limit, needed - shared, least, most + needed)
            self._min_added[measure] += limit["min_added"] - shared * cost
            self._max_added[measure] += limit["max_added"]

    def _weigh(self, option: str, limit: Fields, needed: int, before: int, after: int) -> None:
        """Weigh a batch. The import adds at least `before` ahead of it, and at most `after`."""
        if needed > 0 and before + needed > limit["room"]:
            self._exceeded.add(option)
        in_use = limit["limit"] - limit["room"]
        self._sufficient[option] = max(self._sufficient[option], in_use + after)

    def require_room(self) -> None:
        """Stop if the batches certainly do not fit."""
        # A tenth more leaves some room for live traffic.
        values = [f"{name} to {self._sufficient[name] * 11 // 10}" for name in self._exceeded]
        if values:
            advice = f"raise the nodes' {' and '.join(sorted(values))}"
            raise Stop("the nodes have no room for all rows", advice)
