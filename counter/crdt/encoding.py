"""Changes as JSON, for messages between nodes, for data files and for exports.

Changes are tuples, so json.dumps() writes them as lists.  decode_change() reads such a list:

    text = json.dumps(change)
    assert decode_change(json.loads(text)) == change
"""

from typing import Any

from counter.crdt.changes import (
    Batch,
    Cancellation,
    Change,
    Delta,
    Entry,
    IdempotencyRecord,
    Reset,
)
from counter.crdt.validation import validate_change


def encode_change(change: Change) -> Any:
    """Return a change in a form that json.dumps() accepts."""
    return change


def decode_change(fields: Any) -> Change:
    """Return the change in a JSON list.  Raises ValueError if it is impossible."""
    change: Change
    try:
        if len(fields) == 3:
            cancelled, kept, batch = fields
            change = Cancellation(tuple(cancelled), tuple(kept), decode_batch(batch))
        else:
            change = decode_delta(Delta(*fields))
        validate_change(change)
    except (TypeError, AttributeError, LookupError) as error:
        raise ValueError(f"not a change: {error}") from None
    return change


def decode_delta(delta: Delta) -> Delta:
    """Replace the lists in a delta by tuples."""
    resets = {}
    for name, (sequence, baselines) in delta.resets.items():
        resets[name] = Reset(sequence, decode_entries(baselines))
    return delta._replace(
        entries=decode_entries(delta.entries),
        uses=[decode_use(use) for use in delta.uses],
        resets=resets,
    )


def decode_use(fields: Any) -> IdempotencyRecord:
    *others, batch, is_reset = fields
    return IdempotencyRecord._make([*others, decode_batch(batch), is_reset])


def decode_entries(fields: Any) -> dict[str, Entry]:
    return {name: tuple(entry) for name, entry in fields.items()}


def decode_batch(fields: Any) -> Batch:
    return tuple((name, amount) for name, amount in fields)
