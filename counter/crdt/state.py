"""The state of a node: the histories of all replicas, and the values that follow from them.

The value of a counter is the sum of its increments in all histories.  Increments that were
cancelled, or erased by a reset, do not count.

The most important rule: a node holds each history from its first increment up to some
sequence, without gaps.  So one number for each history tells exactly which increments are
counted here.  These numbers are the vector of the node.  A change that would leave a gap is
refused.
"""

import math
import sys
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator

from .changes import (
    NO_ENTRY,
    Batch,
    Cancellation,
    Change,
    Delta,
    Entry,
    IdempotencyRecord,
    Reset,
    VersionVector,
)
from .identifiers import MAX_SEQUENCE, Dot, Replica
from .keys import IdempotencyTable
from .replica import ReplicaState, append_items
from .table import CounterTable

MAX_FORGOTTEN = 2_000  # keys at once


class State:
    """All histories that a node holds, and the values of its counters.  Not thread-safe."""

    def __init__(self) -> None:
        self.vector: dict[Replica, int] = {}  # the last sequence of each history
        self.counters = CounterTable()
        self.keys = IdempotencyTable()
        self._histories: defaultdict[Replica, ReplicaState] = defaultdict(ReplicaState)
        self._incomplete: dict[Replica, Delta] = {}  # the pages so far, merged into one
        self.cancellations: dict[str, Cancellation] = {}  # by name; none is ever removed
        # Cancellations that have no effect yet, by the replica whose increments are missing.
        self._waiting: defaultdict[Replica, list[Cancellation]] = defaultdict(list)

    def copy_without(self, replica: Replica) -> "State":
        """Return a copy that lacks one history."""
        copy = State()
        for change in self.changes_since({replica: MAX_SEQUENCE}):
            copy.merge(change)
        return copy

    def has_applied(self, dot: Dot) -> bool:
        """Return whether this node has counted or received an increment."""
        replica, sequence = dot
        return self.vector.get(replica, 0) >= sequence

    def list_names(self, prefix: str, start: str = "") -> Iterator[str]:
        """Yield the names that begin with `prefix`, from `start` on, in alphabetical order.

        These are the names that clients see, without the counters that a reset has erased.
        """
        names = self.counters.sorted_names()
        first = bisect_left(names, max(prefix, start))
        for index in range(first, len(names)):
            name = names[index]
            if not name.startswith(prefix):
                return
            if not self._is_erased(name):
                yield name

    def _is_erased(self, name: str) -> bool:
        """Return whether a counter was reset to 0 and has not been incremented since."""
        if self.counters.values.get(name) != 0:
            return False  # it has a value, or it is a series
        for history in self._histories.values():
            erased_through, _ = history.baselines.get(name, NO_ENTRY)
            if name in history.resets:
                erased_through = max(erased_through, history.resets[name].sequence)
            sequence, _ = history.entries.get(name, NO_ENTRY)
            if sequence > erased_through:
                return False
        return True

    def sizes(self) -> dict[str, int]:
        """Return the numbers of all things that take memory."""
        return {
            "counters": len(self.counters.listed),
            "windows": len(self.counters.expiries),
            "idempotency_keys": self.keys.size,
            "replicas": len(self._histories),
            "cancellations": len(self.cancellations),
        }

    # Counting.

    def count(self, replica: Replica, batch: Batch) -> int:
        """Add increments to a history.  Returns the sequence of the last one.

        The counters must exist.
        """
        entries = self._histories[replica].entries
        values = self.counters.values
        sequence = self.vector.get(replica, 0)
        for name, amount in batch:
            sequence += 1
            _, total = entries.pop(name, NO_ENTRY)
            entries[name] = (sequence, total + amount)
            values[name] += amount
        self.vector[replica] = sequence
        return sequence

    def reset(self, replica: Replica, name: str, new_value: int) -> int:
        """Erase all known increments of a counter, then add its new value.

        Returns the sequence of this increment.  The counter must exist.
        """
        baselines = {}
        for other, history in self._histories.items():
            baseline = history.baselines.get(name, NO_ENTRY)
            if name in history.entries:
                _, total = history.entries[name]
                baseline = max(baseline, (self.vector[other], total))
            if baseline != NO_ENTRY:
                baselines[other] = baseline
        sequence = self.count(replica, ((name, new_value),))
        self._apply_reset(replica, name, Reset(sequence, baselines))
        return sequence

    def remember(self, use: IdempotencyRecord) -> None:
        """Remember the use of a key, and cancel requests that are counted twice."""
        self._histories[use.replica].uses.append(use)
        for cancellation in self.keys.add(use):
            self._merge_cancellation(cancellation)

    # Replication.

    def changes_since(self, contents: VersionVector) -> list[Change]:
        """Return the changes that a node with these contents is missing."""
        cancellations = self.cancellations.items()
        missing = [change for name, change in cancellations if name not in contents]
        held = {replica: contents.get(replica, 0) for replica in self.vector}
        return [*missing, *self.deltas_after(held, MAX_SEQUENCE)]

    def deltas_after(self, held: VersionVector, limit: int) -> list[Delta]:
        """Return the changes after these sequences, up to about `limit` items."""
        deltas = []
        # All nodes use the same order, so all pages of one history arrive before those of the
        # next one.
        for replica, after in sorted(held.items()):
            through = self.vector.get(replica, 0)
            if limit > 0 and after < through:
                delta = self._histories[replica].make_delta(replica, after, through, limit)
                deltas.append(delta)
                limit -= 1 + len(delta.item_sequences())
        return deltas

    def next_page(self, replica: Replica, end: int) -> int:
        """Return the sequence after which another node should send its next page.

        `end` is the last sequence that the other node holds.  It continues the pages that have
        arrived if it holds at least as much as their sender.  Otherwise it begins again.
        """
        pages = self._incomplete.get(replica)
        if pages is not None and pages.through <= end:
            return pages.page_end
        return self.vector.get(replica, 0)

    def merge(self, change: Change) -> bool:
        """Add a change from another node.  Returns whether this changed anything."""
        if isinstance(change, Delta):
            return self._merge_delta(change)
        return self._merge_cancellation(change)

    def _merge_delta(self, page: Delta) -> bool:
        """Store a page of a delta.  After the last page, apply the whole delta.

        Applying single pages would leave gaps: a counter that changes while the pages are on
        their way moves to a later page.
        """
        held = self.vector.get(page.replica, 0)
        if page.through <= held:
            return False
        whole = self._incomplete.get(page.replica)
        if page.after <= held:  # the first page
            whole = page._replace(page_end=page.after, entries={}, uses=[], resets={})
        elif whole is None or whole.page_end != page.after:
            return False  # the changes before this page are missing
        if whole.through > page.through:
            # The earlier pages came from a node with a longer history.  Counters that changed
            # there may be missing from them, and this sender does not have the changes.
            del self._incomplete[page.replica]
            return False
        append_items(whole.entries, page.entries)
        append_items(whole.resets, page.resets)
        whole.uses.extend(page.uses)
        whole = whole._replace(page_end=page.page_end, through=page.through)
        self._incomplete[page.replica] = whole
        if whole.page_end < whole.through:
            return False
        self._apply_delta(whole, held)
        return True

    def _apply_delta(self, delta: Delta, held: int) -> None:
        """Add a complete delta to its history, except for the sequences up to `held`."""
        replica = delta.replica
        history = self._histories[replica]
        for name, entry in delta.entries.items():
            if entry[0] > held and self.counters.create(name):
                baseline = history.baselines.get(name, NO_ENTRY)
                old = count_since(baseline, history.entries.pop(name, NO_ENTRY))
                self.counters.values[name] += count_since(baseline, entry) - old
                history.entries[sys.intern(name)] = entry  # all histories share one string
        self.vector[replica] = delta.through
        self._incomplete.pop(replica, None)
        for name, reset in delta.resets.items():
            if reset.sequence > held and self.counters.create(name):
                self._apply_reset(replica, name, reset)
        for use in delta.uses:
            if use.sequence > held:
                self.remember(use)
        for cancellation in self._waiting.pop(replica, ()):
            self._apply_cancellation(cancellation)

    # Cancellations and resets.

    def _merge_cancellation(self, cancellation: Cancellation) -> bool:
        name = cancellation.name
        if name in self.cancellations:
            return False
        self.cancellations[name] = cancellation
        self._apply_cancellation(cancellation)
        return True

    def _apply_cancellation(self, cancellation: Cancellation) -> None:
        """Subtract a cancelled batch, or wait until both dots are held."""
        for dot in (cancellation.cancelled, cancellation.kept):
            if not self.has_applied(dot):
                replica, _ = dot
                self._waiting[replica].append(cancellation)
                return
        replica, sequence = cancellation.cancelled
        history = self._histories[replica]
        if sequence in history.cancelled:
            return  # three nodes have counted the request, and there are two cancellations
        history.cancelled[sequence] = cancellation.batch
        for name, amount in cancellation.batch:
            erased_through, _ = history.baselines.get(name, NO_ENTRY)
            if self.counters.create(name) and sequence > erased_through:
                self.counters.values[name] -= amount

    def _apply_reset(self, replica: Replica, name: str, reset: Reset) -> None:
        """Erase the increments of a counter up to the baselines of a reset."""
        append_items(self._histories[replica].resets, {name: reset})
        for other, new in reset.baselines.items():
            history = self._histories[other]
            old = history.baselines.get(name, NO_ENTRY)
            if new <= old:
                continue
            history.baselines[name] = new
            entry = history.entries.get(name, NO_ENTRY)
            erased = count_since(old, entry) - count_since(new, entry)
            for sequence, batch in history.cancelled.items():
                if old[0] < sequence <= new[0]:  # it has been subtracted before
                    erased -= sum(amount for counter, amount in batch if counter == name)
            self.counters.values[name] -= erased

    # Expiry.

    def remove_window(self, until: float) -> bool:
        """Remove one window that expires by a given time.  Returns False if there is none."""
        name = self.counters.remove_expired(until)
        if name is None:
            return False
        for history in self._histories.values():
            history.entries.pop(name, None)
            history.resets.pop(name, None)
            history.baselines.pop(name, None)
        return True

    def forget_keys(self, before: float, confirmed: VersionVector) -> bool:
        """Forget some uses of keys, of one history, that expired before a given time.

        Uses are only forgotten if the vector `confirmed` contains their dots.  Returns whether
        any were forgotten, so there may be more.
        """
        for replica, history in self._histories.items():
            through = confirmed.get(replica, 0)
            count = 0
            for oldest in history.uses:
                is_needed = oldest.expires_at >= before or oldest.sequence > through
                if is_needed or count == MAX_FORGOTTEN:
                    break
                self.keys.remove(oldest)
                count += 1
            if count > 0:
                del history.uses[:count]
                return True
        return False

    def oldest_use_at(self) -> float:
        """Return when the oldest remembered use of a key was accepted, or infinity."""
        oldest = [history.uses[0] for history in self._histories.values() if history.uses]
        return min((use.accepted_at for use in oldest), default=math.inf)


def count_since(baseline: Entry, entry: Entry) -> int:
    """Return the sum of the increments between a baseline and an entry of the same history."""
    if entry[0] <= baseline[0]:
        return 0
    return entry[1] - baseline[1]
