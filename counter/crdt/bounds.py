"""Bounds: the values that a counter may have after a request."""

from math import inf
from typing import NamedTuple

from .errors import OutOfBounds


class Bounds(NamedTuple):
    """The least and the greatest value that a counter may have after a request."""

    least: float = -inf
    most: float = inf

    def check(self, value: int, amount: int) -> None:
        """Raise OutOfBounds if a counter with this value must not change by `amount`."""
        if not self.least <= value + amount <= self.most:
            raise OutOfBounds(value)


NO_BOUNDS = Bounds()
