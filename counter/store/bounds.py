"""Bounds, with which a client makes a write depend on the counts that would result.

    {"team/7@1h": {"max": 1000}, "user/42@1m": {"max": 10}, "credit/7": {"amount": -30, "min": 0}}

If one entry would leave its bounds, none of them counts. Only this node's counts are checked.
"""

from dataclasses import dataclass

from counter.errors import Reason, Rejected


@dataclass(frozen=True, slots=True)
class Bounds:
    """The range in which a count has to stay, including both ends. Either may be infinite."""

    minimum: float
    maximum: float

    def check(self, name: str, count: int, amount: int, wait_s: float) -> None:
        """Raise Rejected, with the advice to wait for some time, unless an amount fits."""
        result = count + amount
        if not self.minimum <= result <= self.maximum:
            violated = f"min={self.minimum}" if result < self.minimum else f"max={self.maximum}"
            detail = f"{result} would violate {violated}"
            raise Rejected(Reason.OUT_OF_BOUNDS, detail, wait_s, name=name, count=count)
