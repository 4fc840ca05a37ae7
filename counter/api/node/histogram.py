"""A histogram of request durations, with fixed buckets as in Prometheus."""

import math
from bisect import bisect_left
from itertools import accumulate

UPPER_BOUNDS_S = (0.0001, 0.00025, 0.001, 0.0025, 0.01, 0.025, 0.1, 0.25, 1.0, 2.5, 10.0, math.inf)


class Histogram:
    """Counts durations by bucket, and adds them up in `sum_s`. Not thread-safe."""

    def __init__(self) -> None:
        self.sum_s = 0.0
        self._counts = [0] * len(UPPER_BOUNDS_S)

    def observe(self, duration_s: float) -> None:
        """Count one duration."""
        bucket = bisect_left(UPPER_BOUNDS_S, duration_s)
        self._counts[bucket] += 1
        self.sum_s += duration_s

    def cumulative_counts(self) -> dict[float, int]:
        """Return, for each upper bound, the number of durations that did not exceed that bound."""
        return dict(zip(UPPER_BOUNDS_S, accumulate(self._counts), strict=True))
