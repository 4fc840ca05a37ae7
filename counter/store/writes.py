"""The options and the result of a local write."""

import math
from dataclasses import dataclass

from counter.crdt.changes import Batch
from counter.crdt.errors import NotCounted, Reason
from counter.crdt.identifiers import IncrementId
from counter.crdt.table import CounterTable
from counter.crdt.windows import canonical_name, expiry_time, is_windowed, parse_window


@dataclass(frozen=True, slots=True)
class Bounds:
    """The inclusive range in which a write must leave a counter."""

    minimum: float = -math.inf
    maximum: float = math.inf


@dataclass(frozen=True, slots=True)
class WriteOptions:
    """The optional parts of a write. Each option applies to every counter in the write.

    Attributes:
        at: The Unix time that selects the window, if it is not the current one.
        bounds: The range in which the counter's local value must end up.
        is_untrusted: The write may use only a share of the store's limits, so that a flood leaves
            room for other writes. See limits.py.
    """

    at: float | None = None
    bounds: Bounds | None = None
    is_untrusted: bool = False

    def event_time(self, now: float) -> float:
        """Return the Unix time that selects the window."""
        return now if self.at is None else self.at

    def check(self, batch: Batch, table: CounterTable, now: float) -> None:
        """Raise NotCounted if a batch is for an expired window or would be out of bounds."""
        for counter, amount in batch:
            if self.at is not None and expiry_time(counter) <= now:
                name = canonical_name(counter)
                detail = f"{name} no longer retains that window; write with a longer KEEP"
                raise NotCounted(Reason.WINDOW_EXPIRED, detail)
            if self.bounds is None:
                continue
            value = table.value(counter)
            if not self.bounds.minimum <= value + amount <= self.bounds.maximum:
                left_s = parse_window(counter).ends_at - now if is_windowed(counter) else 0
                detail = "the new count would be below min or above max"
                raise NotCounted(Reason.OUT_OF_BOUNDS, detail, retry_after_s=left_s, count=value)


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
