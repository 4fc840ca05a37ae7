"""What a write with an idempotency key does, and the limit on stored keys.

A keyed write leaves a *record* of its key and amounts. It calls find_or_make_room() before it
counts, and remember() afterwards. crdt/keys.py explains how a record reveals a retry, and
crdt/sessions.py how a client can number its requests so that it needs only one record.

Say --max-idempotency-keys is 1,000,000, and the table is full:

    1. A new key first *evicts* records whose TTL has passed. Normally those would stay for up to
       another TTL, and until every peer has them.
    2. If no record has expired, the write is rejected. A replay still succeeds.
    3. A peer's records are never rejected, so they can take the table over the limit. The periodic
       sweep then evicts expired records in the same way.

Keys that outlast the default TTL may fill only half of the table. Otherwise a burst of 40-day keys
could lock out all other clients for 40 days.
"""

from counter.crdt.changes import Batch, IdempotencyRecord
from counter.crdt.errors import NotCounted, Reason
from counter.crdt.identifiers import IncrementId, Key, Replica
from counter.crdt.keys import MIN_TTL_S
from counter.crdt.records import Lifetime
from counter.crdt.state import State

from .checkpoints import Checkpoints
from .limits import ITEMS_PER_LOCK


class KeyedWrites:
    """Makes a client's retries count once. Callers hold the store's lock.

    Args:
        state: Holds the records.
        checkpoints: Is told of evicted records, so that they leave the data file too.
        max_keys: The limit on RecordTable.size.
    """

    def __init__(self, state: State, checkpoints: Checkpoints, max_keys: int) -> None:
        self._state = state
        self._records = state.records
        self._checkpoints = checkpoints
        self._max_size = max_keys
        self._max_long_lived_size = max_keys / 2

    def find_or_make_room(
        self, replica: Replica, key: Key, batch: Batch, now: float, is_reset: bool = False
    ) -> IncrementId | None:
        """Return the id of a request's earlier attempt, or else make room for its record.

        Raises:
            NotCounted: The key belongs to a different request, its session has moved on, or
                the table is full.
        """
        no_id_yet = (replica, 0)
        request = _new_record(no_id_yet, key, batch, now, is_reset)
        original = self._records.find_original(request)
        if original is None and key.alias:  # how version 3.0 would have stored the same key
            original = self._records.find_original(request._replace(key=key.alias))
        if original:
            return original.id
        self._make_room_for(request)
        return None

    def remember(
        self, increment_id: IncrementId, key: Key, batch: Batch, now: float, is_reset: bool = False
    ) -> None:
        """Store the record of a request that has just been counted."""
        self._state.add_record(_new_record(increment_id, key, batch, now, is_reset))

    # The limit

    def _make_room_for(self, record: IdempotencyRecord) -> None:
        while lifetimes := self._in_the_way_of(record):
            evicted = self._evict(lifetimes, record.accepted_at)
            if evicted == 0:
                detail = "this node has used all of --max-idempotency-keys, or half for long TTLs"
                raise NotCounted(Reason.KEYS_FULL, detail, retry_after_s=MIN_TTL_S)
            if evicted == ITEMS_PER_LOCK:
                # That is room for the largest batch. If peers have overfilled the table, leave
                # the rest to the sweep, which does not hold the lock all the while.
                return

    def _in_the_way_of(self, record: IdempotencyRecord) -> list[Lifetime]:
        """Return the kinds of record that must make room for a new one; none if it fits."""
        records, growth = self._records, self._records.growth(record)
        is_long_lived = records.lifetime(record) is Lifetime.LONG
        if is_long_lived and records.long_lived_size + growth > self._max_long_lived_size:
            return [Lifetime.LONG]
        if growth > 0 and records.size + growth > self._max_size:
            return list(Lifetime)
        return []

    def evict_excess(self, now: float) -> bool:
        """Evict some expired records if the table is over a limit. Return whether any were."""
        if self._records.size > self._max_size:
            return self._evict(list(Lifetime), now) > 0
        if self._records.long_lived_size > self._max_long_lived_size:
            return self._evict([Lifetime.LONG], now) > 0
        return False

    def _evict(self, lifetimes: list[Lifetime], now: float) -> int:
        removals = self._records.evict(lifetimes, now, ITEMS_PER_LOCK)
        self._checkpoints.add_removals(removals)
        return len(removals)


def _new_record(
    increment_id: IncrementId, key: Key, batch: Batch, now: float, is_reset: bool
) -> IdempotencyRecord:
    replica, sequence = increment_id
    expires_at = now + key.ttl_s
    return IdempotencyRecord(
        replica, sequence, key.text, now, expires_at, batch, is_reset, key.number
    )
