"""Makes imports exact, however often and however late they are repeated.

An import adds to counters that applications may be incrementing too, so their values do not
tell what has been imported, and idempotency keys expire. Each imported counter therefore has a
twin under ".imported/", which nodes leave out of listings. One atomic batch adds to both, and
an import adds only the difference between the file and the twins. `counter delete` erases a
counter's twins, so that it can be imported again.
"""

import collections
import hashlib
import random
import time
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime, timezone
from functools import lru_cache
from typing import NamedTuple

from ..client import Counters
from ..names import pack_batches, series_name, window_spec
from ..results import MayHaveCounted
from ..times import Time

LEDGER_PREFIX = ".imported/"
MAX_ATTEMPTS = 8
BACKOFF_FACTOR = 4  # the longest pause, as a multiple of the time that an attempt took


class Slot(NamedTuple):
    """A plain counter, or the window of a counter that starts at a Unix time."""

    name: str
    start: int | None


Counts = Mapping[Slot, int]


class Ledger:
    """What has been imported from one source.

    Windowed names must include their KEEP, so that a twin expires together with its counter.
    """

    def __init__(self, counters: Counters, source: str) -> None:
        self._counters = counters
        self._prefix = f"{LEDGER_PREFIX}{digest(source)[:16]}/"

    def read(self, counts: Counts) -> dict[Slot, int]:
        """Return how much earlier imports have added to each slot in `counts`."""
        recorded = {
            (series_name(twin), int(start.timestamp()) if start else None): count
            for twin, start, count in self._counters.rows(self._prefix, fresh=True)
        }
        names = {slot.name for slot in counts}
        twins = {name: series_name(twin_name(self._prefix, name)) for name in names}
        return {slot: recorded.get((twins[slot.name], slot.start), 0) for slot in counts}

    def add(self, counts: Counts, imported: Counts, on_progress: Callable[[int], None]) -> None:
        """Add what is missing from `counts`, given the result of `read`.

        Args:
            on_progress: Called after each batch with the number of slots that it changed.

        Raises:
            MayHaveCounted: Other imports from the same source keep interfering.
        """
        for _ in range(MAX_ATTEMPTS):
            if imported == counts:
                return
            started_at = time.monotonic()
            for at, batch in self._batches(counts, imported):
                self._counters.increment_many(batch, at=at)
                on_progress(len(batch) // 2)
            if self.read(counts) == counts:
                return
            # A simultaneous import has added the same rows. The twins show the excess, which the
            # next attempt subtracts. The pause keeps both imports from doing that at once.
            time.sleep(random.uniform(0, BACKOFF_FACTOR * (time.monotonic() - started_at)))
            imported = self.read(counts)
        raise MayHaveCounted("another import from the same source is running")

    def _batches(
        self, counts: Counts, imported: Counts
    ) -> Iterator[tuple[Time | None, dict[str, int]]]:
        """Yield (at, batch), keeping each counter in the same batch as its twin."""
        amounts_by_time = collections.defaultdict(list)
        for slot, count in counts.items():
            if amount := count - imported[slot]:
                amounts_by_time[event_time(slot)].append((slot.name, amount))
        for at, amounts in amounts_by_time.items():
            pairs = ({name: n, twin_name(self._prefix, name): n} for name, n in amounts)
            for batch in pack_batches(pairs):
                yield at, batch


class Twins:
    """The twins of all counters, from every source, as listed when this object is created."""

    def __init__(self, counters: Counters) -> None:
        self._counters = counters
        self._by_digest = collections.defaultdict(list)
        for twin, _ in counters.counts(LEDGER_PREFIX):
            self._by_digest[twin.rpartition("/")[2].partition("@")[0]].append(twin)

    def delete(self, name: str) -> None:
        """Erase the twins of a deleted counter. If it still existed, it would be added twice."""
        for twin in self._by_digest[digest(series_name(name))]:
            self._counters.delete(twin)


@lru_cache(maxsize=100_000)
def twin_name(prefix: str, name: str) -> str:
    """Return the name of a counter's twin. It is a hash, since names are limited in length."""
    _, at_sign, suffix = name.partition("@")
    return f"{prefix}{digest(series_name(name))}{at_sign}{suffix}"


def event_time(slot: Slot) -> Time | None:
    """Return an `at` for a slot. Only a date can select a local day that is ahead of UTC."""
    spec = window_spec(slot.name)
    if slot.start is not None and spec and spec.is_whole_days:
        return datetime.fromtimestamp(slot.start, timezone.utc).date()
    return slot.start


def digest(text: str) -> str:
    """Return 32 hex digits that identify a string."""
    return hashlib.sha256(text.encode(errors="surrogateescape")).hexdigest()[:32]
