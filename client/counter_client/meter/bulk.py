"""Sends the events of `Meter.record_many` to POST /events, in as few requests as possible.

Each event has its own idempotency key, which is the one that `Meter.record` would send. So a
request, or the whole call, can be repeated, even with the events in another order or grouping.
"""

import json
import math
from http import HTTPStatus

from ..errors import MayHaveCounted, NotCounted, NotSafeYet
from ..transport import results
from ..transport.messages import Request
from ..transport.transport import Transport
from ..values import MAX_BATCH_BYTES, NO_KEY, WriteOptions, split_batches, to_text
from .events import Batch

MAX_EVENTS = 100  # Nodes refuse more in one request.

SOME_UNSENT = "only some of the events were sent, so repeat the call"
SOME_REFUSED = (
    "some of the events were refused, and the others are not yet fully replicated or saved,"
    " so repeat the call"
)


def encode_event(transport: Transport, batch: Batch, key_ttl: float) -> str:
    """Return an event as JSON. Raises TypeError or ValueError if no request could carry it."""
    key = transport.create_key(batch.key, ttl=key_ttl, first_sent_at=batch.time)
    clock_offset = key.pinned_clock_offset
    assert clock_offset is not None, "a key that is dated by its caller has a fixed offset"
    fields = {
        "amounts": batch.amounts,
        "at": to_text("at", batch.at),
        "idempotency_key": key.text,
        "idempotency_time": key.format_time(clock_offset),
        "idempotency_ttl": math.ceil(key_ttl),
    }
    text = json.dumps(fields)
    if len(text) > MAX_BATCH_BYTES:
        raise ValueError("the event is too large; shorten its user or its dimensions")
    return text


def send_events(
    transport: Transport, events: list[str], options: WriteOptions, *, has_refusals: bool
) -> list[results.CountedOrError]:
    """Send encoded events in order, and return the new counts or the error of each.

    Args:
        has_refusals: The call had further events, which were too invalid to be encoded.

    Raises:
        CounterError: A request has failed. If some events may have counted while others were
            refused or not sent, this is `MayHaveCounted`, whatever the request's own error was.
    """
    outcomes: list[results.CountedOrError] = []
    for group in split_batches(events, MAX_EVENTS, MAX_BATCH_BYTES, count_bytes=len):
        body = f'{{"events": [{",".join(group)}]}}'.encode()
        request = Request("POST", "/events", body=body, has_events=True)
        try:
            response = transport.write(request, **(options | WriteOptions(key=NO_KEY)))
        except NotCounted as error:
            if outcomes:
                raise _partly_recorded(f"{SOME_UNSENT}: {error}", error) from error
            raise
        except NotSafeYet as error:
            if len(outcomes) + len(group) < len(events):
                raise _partly_recorded(f"{SOME_UNSENT}: {error}", error) from error
            if has_refusals or isinstance(error, results.NotSafeYetWithRefusals):
                raise _partly_recorded(SOME_REFUSED, error) from error
            raise
        outcomes += results.parse_outcomes(request, response)
        has_refusals = has_refusals or response.status == HTTPStatus.MULTI_STATUS
    return outcomes


def _partly_recorded(message: str, cause: NotCounted | NotSafeYet) -> MayHaveCounted:
    error = MayHaveCounted(message)
    error.type = cause.type
    error.tries = cause.tries
    error.retry_after = cause.retry_after
    return error
