"""The values of the counters in the last hour, for the charts on the page."""

from counter.cluster.joining import Readiness
from counter.crdt.store import CounterStore
from counter.runtime.config import Clock

STEP_S = 10  # between two values
MAX_VALUES = 360  # of a counter
MAX_COUNTERS = 500  # all together take up to 7 MB


class ChartValues:
    """The latest values of the counters that changed last.

    `values` has them by counter, the oldest first.  It is replaced and never changed, so all
    threads may read it.  The empty name has the sum of all counters, without those with
    windows, because windows end.
    """

    def __init__(self, counter: CounterStore, clock: Clock, readiness: Readiness) -> None:
        self.values: dict[str, tuple[int, ...]] = {}
        self._counter = counter
        self._clock = clock
        self._readiness = readiness
        self._step = 0  # the index of the latest step since 1970
        self._latest: dict[str, int] = {}  # the values of all counters at that time

    def sweep(self) -> None:
        """Add the present values if it is time.  Call this about once in a second."""
        step = int(self._clock() // STEP_S)
        if step == self._step or self._readiness.is_joining:
            return  # the counts that a new node receives are no changes
        self._step = step
        latest = self._counter.values()
        latest[""] = sum(value for name, value in latest.items() if "@" not in name)
        before = self._latest or latest
        self._latest = latest

        values = self.values.copy()
        for name, value in latest.items():
            if value != before.get(name, 0):  # then it belongs at the end
                values[name] = values.pop(name, (before.get(name, 0),))
        self.values = {
            name: (*values[name][1 - MAX_VALUES :], latest[name])
            for name in list(values)[-MAX_COUNTERS:]
            if name in latest  # a window may have ended
        }
