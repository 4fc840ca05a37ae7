"""The options and the result of a local write."""

import math
from dataclasses import dataclass

from counter.crdt.errors import NotCounted, Reason
from counter.crdt.identifiers import IncrementId
from counter.crdt.windows import is_windowed, parse_window


@dataclass(frozen=True, slots=True)
class Bounds:
    """The inclusive range in which a write must leave a counter."""

    minimum: float = -math.inf
    maximum: float = math.inf

    def check(self, counter: str, value: int, amount: int, now: float) -> None:
        """Raise NotCounted if a stored counter's `value` plus `amount` is outside the range."""
        if not self.minimum <= value + amount <= self.maximum:
            left_s = parse_window(counter).ends_at - now if is_windowed(counter) else 0
            detail = "the new count would be below min or above max"
            raise NotCounted(Reason.OUT_OF_BOUNDS, detail, left_s, count=value)


@dataclass(frozen=True, slots=True)
class WriteOptions:
    """What few writes need. Each option applies to every counter in the write.

    Attributes:
        at: The Unix time that selects the window, if it is not the current one.
        bounds: The range in which the counter's local value must end up.
        is_untrusted: The write may create a counter or window only while the store is under half
            of its limits, so that a flood leaves room for other writes.
    """

    at: float | None = None
    bounds: Bounds | None = None
    is_untrusted: bool = False


NO_OPTIONS = WriteOptions()


@dataclass(slots=True)
class IncrementResult:
    """The outcome of a write.

    Attributes:
        id: Identifies the write's last increment.
        values: The new local values, keyed by the names in the request.
        is_replay: Whether the request had already been counted under its idempotency key.
    """

    id: IncrementId
    values: dict[str, int]
    is_replay: bool
