"""The JSON form of changes, shared by peer messages, data files and backups.

The json module writes a change as an array of its fields, whose length tells the types apart:

    cancellation    [cancelled, kept, batch]
    delta           [replica, after, page_end, through, entries, records, resets]

decode_change() validates every field. It must not require two items, such as a reset and its
entry, to be on the same page. A node may split a delta differently when it forwards or saves it.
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
from .identifiers import MAX_SEQUENCE, SESSION, IncrementId, Replica, is_replica
from .windows import check_stored_names

MAX_UNIX_TIME = 1e12


def decode_change(fields: Any) -> Change:
    """Build a change from parsed JSON.

    Raises:
        ValueError: The input is malformed, or no node could have produced it.
    """
    try:
        if len(fields) == len(Cancellation._fields):
            return _decode_cancellation(*fields)
        return _decode_delta(*fields)
    except (ValueError, TypeError, AttributeError) as error:
        raise ValueError(f"invalid change: {error}") from None


def _decode_cancellation(cancelled: Any, kept: Any, batch: Any) -> Cancellation:
    if cancelled == kept:
        raise ValueError("an increment cannot cancel itself")
    replica, sequence = _decode_id(*cancelled)
    return Cancellation((replica, sequence), _decode_id(*kept), _decode_batch(batch, sequence))


def _decode_delta(
    replica: Any, after: Any, page_end: Any, through: Any, entries: Any, records: Any, resets: Any
) -> Delta:
    delta = Delta(
        replica=_decode_replica(replica),
        after=_decode_integer(after, 0, MAX_SEQUENCE),
        page_end=_decode_integer(page_end, after + 1, MAX_SEQUENCE),
        through=_decode_integer(through, page_end, MAX_SEQUENCE),
        entries={name: _decode_entry(*entry) for name, entry in entries.items()},
        records=[_decode_record(replica, record) for record in records],
        resets={name: _decode_reset(*reset) for name, reset in resets.items()},
    )
    check_stored_names([*delta.entries, *delta.resets])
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


def _decode_record(replica: Replica, fields: Any) -> IdempotencyRecord:
    record = IdempotencyRecord(*fields)
    owner, sequence, key, accepted_at, expires_at, batch, is_reset, number = record
    if owner != replica:
        raise ValueError("an idempotency record belongs to another replica")
    if not (key.isascii() and key.isprintable() and 0 < len(key) <= MAX_KEY_LENGTH):
        raise ValueError("malformed idempotency key")
    number = _decode_integer(number, 0, MAX_SEQUENCE)
    if record.is_in_session and not SESSION.fullmatch(key):
        raise ValueError("malformed session")
    if type(is_reset) is not bool or (is_reset and len(batch) != 1):
        raise ValueError("malformed reset")
    batch = _decode_batch(batch, _decode_integer(sequence, 1, MAX_SEQUENCE))
    times = _decode_time(accepted_at), _decode_time(expires_at)
    return IdempotencyRecord(replica, sequence, key, *times, batch, is_reset, number)


def _decode_reset(sequence: Any, baselines: Any, value: Any = 0) -> Reset:
    return Reset(
        _decode_integer(sequence, 1, MAX_SEQUENCE),
        {_decode_replica(replica): _decode_entry(*entry) for replica, entry in baselines.items()},
        _decode_integer(value, -MAX_AMOUNT, MAX_AMOUNT),
    )


def _decode_batch(pairs: Any, last_sequence: int) -> Batch:
    if not 1 <= len(pairs) <= MAX_BATCH_SIZE:
        raise ValueError("a batch is empty or too large")
    if len(pairs) > last_sequence:
        raise ValueError("a batch would start before sequence 1")
    check_stored_names([name for name, _ in pairs])
    return tuple(
        (name, _decode_integer(amount, -MAX_AMOUNT, MAX_AMOUNT)) for name, amount in pairs
    )


def _decode_entry(sequence: Any, total: Any) -> Entry:
    maximum = _decode_integer(sequence, 1, MAX_SEQUENCE) * MAX_AMOUNT
    return sequence, _decode_integer(total, -maximum, maximum)


def _decode_id(replica: Any, sequence: Any) -> IncrementId:
    return _decode_replica(replica), _decode_integer(sequence, 1, MAX_SEQUENCE)


# The cache also lets all occurrences of an id share one string.
@lru_cache(maxsize=4096)
def _decode_replica(text: str) -> Replica:
    if not is_replica(text):
        raise ValueError("malformed replica id")
    return text


def _decode_time(value: Any) -> float:
    if type(value) not in (int, float) or not 0 <= value < MAX_UNIX_TIME:
        raise ValueError("expected a Unix time")
    return float(value)


def _decode_integer(value: Any, minimum: int, maximum: int) -> int:
    if type(value) is not int or not minimum <= value <= maximum:  # isinstance() admits bool
        raise ValueError(f"expected an integer from {minimum} to {maximum}")
    return value
