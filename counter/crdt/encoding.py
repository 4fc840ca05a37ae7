"""The JSON form of changes, shared by peer messages, data files and backups.

Everything from outside the process passes through decode_change(). It validates each item
independently, so whatever one node accepts, the next accepts too, however it is paginated.
"""

from collections.abc import Iterable
from functools import lru_cache
from typing import Any

from .changes import (
    MAX_AMOUNT,
    MAX_BATCH_SIZE,
    MAX_KEY_LENGTH,
    Batch,
    Cancellation,
    Change,
    Delta,
    Entry,
    IdempotencyRecord,
    Reset,
)
from .identifiers import MAX_SEQUENCE, SESSION, Dot, Replica, is_replica
from .windows import is_counter_name

MAX_TIME = 1e12  # Unix time


def encode_change(change: Change) -> Any:
    """Return a change in a form that json.dumps() accepts."""
    return list(change)


def decode_change(fields: Any) -> Change:
    """Build a change from parsed JSON.

    Raises:
        ValueError: The input is malformed, or no node could have produced it.
    """
    try:
        is_cancellation = len(fields) == len(Cancellation._fields)
        return _cancellation(*fields) if is_cancellation else _delta(*fields)
    except (ValueError, TypeError, AttributeError) as error:
        raise ValueError(f"invalid change: {error}") from None


def _cancellation(cancelled: Any, kept: Any, batch: Any) -> Cancellation:
    if cancelled == kept:
        raise ValueError("an increment cannot cancel itself")
    replica, sequence = _dot(*cancelled)
    return Cancellation((replica, sequence), _dot(*kept), _batch(batch, sequence))


def _delta(
    replica: Any, after: Any, end: Any, through: Any, entries: Any, records: Any, resets: Any
) -> Delta:
    delta = Delta(
        replica=_replica(replica),
        after=_integer(after, 0, MAX_SEQUENCE),
        page_end=_integer(end, after + 1, MAX_SEQUENCE),
        through=_integer(through, end, MAX_SEQUENCE),
        entries={_name(name): _entry(*entry) for name, entry in entries.items()},
        records=[_record(replica, record) for record in records],
        resets={_name(name): _reset(*reset) for name, reset in resets.items()},
    )
    _check_order(delta, [sequence for sequence, _ in delta.entries.values()])
    _check_order(delta, [record.sequence for record in delta.records])
    _check_order(delta, [reset.sequence for reset in delta.resets.values()])
    return delta


def _check_order(page: Delta, sequences: Iterable[int]) -> None:
    previous = page.after
    for sequence in sequences:
        if not previous < sequence <= page.page_end:
            raise ValueError("sequences must ascend within the page")
        previous = sequence


def _record(replica: Replica, fields: Any) -> IdempotencyRecord:
    record = IdempotencyRecord(*fields)
    owner, sequence, key, accepted_at, expires_at, batch, is_reset, number = record
    if owner != replica:
        raise ValueError("an idempotency record belongs to another replica")
    if not (key.isascii() and key.isprintable() and 0 < len(key) <= MAX_KEY_LENGTH):
        raise ValueError("malformed idempotency key")
    number = _integer(number, 0, MAX_SEQUENCE)
    if record.is_in_session and not SESSION.fullmatch(key):
        raise ValueError("malformed session")
    if type(is_reset) is not bool or (is_reset and len(batch) != 1):
        raise ValueError("malformed reset")
    batch = _batch(batch, _integer(sequence, 1, MAX_SEQUENCE))
    return IdempotencyRecord(
        replica, sequence, key, _time(accepted_at), _time(expires_at), batch, is_reset, number
    )


def _reset(sequence: Any, baselines: Any, value: Any = 0) -> Reset:
    return Reset(
        _integer(sequence, 1, MAX_SEQUENCE),
        {_replica(replica): _entry(*entry) for replica, entry in baselines.items()},
        _integer(value, -MAX_AMOUNT, MAX_AMOUNT),
    )


def _batch(pairs: Any, last_sequence: int) -> Batch:
    if not 1 <= len(pairs) <= min(last_sequence, MAX_BATCH_SIZE):
        raise ValueError("a batch is empty or too large")
    return tuple(
        (_name(name), _integer(amount, -MAX_AMOUNT, MAX_AMOUNT)) for name, amount in pairs
    )


def _entry(sequence: Any, total: Any) -> Entry:
    maximum = _integer(sequence, 1, MAX_SEQUENCE) * MAX_AMOUNT
    return sequence, _integer(total, -maximum, maximum)


def _dot(replica: Any, sequence: Any) -> Dot:
    return _replica(replica), _integer(sequence, 1, MAX_SEQUENCE)


# Besides skipping the check, these caches let repeated names share one string in memory.
@lru_cache(maxsize=16_384)
def _name(text: str) -> str:
    if not is_counter_name(text):
        raise ValueError("malformed counter name")
    return text


@lru_cache(maxsize=4096)
def _replica(text: str) -> Replica:
    if not is_replica(text):
        raise ValueError("malformed replica id")
    return text


def _time(value: Any) -> float:
    if type(value) not in (int, float) or not 0 <= value < MAX_TIME:
        raise ValueError("expected a Unix time")
    return float(value)


def _integer(value: Any, minimum: int, maximum: int) -> int:
    if type(value) is not int or not minimum <= value <= maximum:  # isinstance() admits bool
        raise ValueError(f"expected an integer from {minimum} to {maximum}")
    return value
