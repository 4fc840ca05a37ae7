"""POST /increments: change several counters in one atomic write.

    {"orders": 3, "views@1d": [["2026-12-24", 2], ["1999-01-01", 5]]}

The body maps each name to an amount, or to a list of [time, amount] pairs. Each amount is one
*entry*, so this batch has three, numbered from 0. The last entry is for a window that has expired,
and by default that fails the whole batch. A client can instead ask for a *lenient* batch, with the
header `Prefer: handling=lenient` (RFC 7240). The valid entries are then applied, and the response
lists those that were skipped:

    {"id": "...", "counts": {...}, "rejected": [{"entry": 2, "type": "/problems/window-expired"}]}

For a unique counter, the value is a member or a list of members. For any other counter, it may be
an object with the bounds `min` and `max`. If any of this node's counts would end up out of bounds,
the whole batch is rejected, so one request can enforce several limits:

    {"team/7@1h": {"max": 1000}, "user/42@1m": {"max": 10}, "credit/7": {"amount": -30, "min": 0}}

With ?mode, a batch sets or deletes its counters instead; see batch_modes.py.
With ?dry_run=true, it is only checked; see dry_runs.py.
"""

from contextlib import AbstractContextManager, nullcontext
from datetime import tzinfo
from functools import lru_cache
from typing import Any

from counter.api import fullness, long_requests, readiness
from counter.api.accuracy import describe_accuracy
from counter.api.params import MAX_AMOUNT, MAX_QUOTED, Query, parse_json, parse_time
from counter.api.router import Request
from counter.api.writing import batch_modes, idempotency, write_concerns, writes
from counter.api.writing.dry_runs import describe_forecast
from counter.api.writing.write_concerns import CONCERN_PARAMETERS, WriteConcern
from counter.errors import Invalid, Rejected
from counter.http.exchange import Response, describe_problem, encode_json, json_response
from counter.model.names import parse_name
from counter.model.windows import Calendar, Span
from counter.node.access import Grant
from counter.node.admission import MIN_LARGE_BYTES
from counter.node.node import Node
from counter.store.operations import Action, Entry, Rejections, Write

BATCH_PARAMETERS = ("at", "mode", "dry_run", *CONCERN_PARAMETERS)
MAX_ENTRIES = 1000

MAX_CACHED_TIME_LENGTH = len("2026-12-31T23:59:00.123456789+01:00")
_cached_parse_time = lru_cache(maxsize=2 * MAX_ENTRIES)(parse_time)  # It takes at most 1 MB.

# An entry before validation: (name, time or None, value). The last two may be any JSON value.
Item = tuple[str, object, object]
Entries = dict[int, Entry]  # The entries that passed parsing, keyed by their number in the body.


def write_batch(node: Node, request: Request) -> Response:
    """POST /increments: add to several counters, set them or delete them."""
    action = batch_modes.parse_action(request.query)
    concern = write_concerns.parse(node, request, is_reset=action is Action.RESET)
    with hold_slot(node, request, "/increments", concern):
        write, numbers_in_body, rejections = _parse_write(node, request, action)
        result = writes.commit(node, request, write, concern)
    advised = {error: fullness.with_advice(node, error) for error in set(result.skipped.values())}
    skipped = {position: advised[error] for position, error in result.skipped.items()}

    # The store saw only the entries that passed parsing, so its positions need to be mapped back.
    rejections |= {numbers_in_body[position]: error for position, error in skipped.items()}
    extra_fields: dict[str, object] = {}
    if write.is_lenient:
        extra_fields["rejected"] = _describe_rejections(rejections)
    if result.forecast:
        extra_fields["forecast"] = describe_forecast(result.forecast, node.config)
    if write.is_dry_run:
        return json_response({"counts": {}, **extra_fields})

    for error in skipped.values():
        node.monitor.record_skipped(error)
    confirmation = write_concerns.wait(node, result.id, concern)

    fields = {
        "id": str(result.id),
        "counts": result.counts,
        **extra_fields,
        **describe_accuracy(result.counts),
    }
    return writes.write_response(fields, result, confirmation)


def hold_slot(
    node: Node, request: Request, route: str, concern: WriteConcern | None
) -> AbstractContextManager[None]:
    """Return the context in which to parse and apply a write. See node/admission.py."""
    is_strict = concern is not None and concern.is_strict  # It queues for the mutex instead.
    if len(request.http.body) < MIN_LARGE_BYTES or is_strict:
        return nullcontext()

    long_requests.admit(node, request.http, request.grant)
    readiness.wait_for_join(node)  # Otherwise, the write would wait for that in its slot.
    timeout_s = concern.timeout_s if concern and "timeout" in request.query else 0
    return node.admission.slot(request.grant, route, timeout_s, request.http.has_disconnected)


def _parse_write(
    node: Node, request: Request, action: Action
) -> tuple[Write, list[int], Rejections]:
    """Return a batch's write, the numbers of its entries in the body, and the others' errors."""
    is_dry_run = request.query.flag("dry_run")
    is_lenient = request.prefers("handling", "lenient")

    calendar = node.store.calendar
    default_at = request.query.time("at", calendar.zone)
    amounts = parse_json(request.http.body)
    entries, rejections = parse_batch(calendar, request.grant, amounts, default_at, action)
    if rejections and not is_lenient:
        # Report the first bad entry. The error's traceback will refer to this frame, so leaving the
        # error in `rejections` would create a reference cycle.
        raise rejections.pop(min(rejections))
    if is_lenient and any(entry.bounds for entry in entries.values()):
        raise Invalid(
            "a batch with min or max is all or nothing, and so cannot be lenient;"
            " leave out the header Prefer: handling=lenient"
        )
    write = Write(list(entries.values()), action, is_dry_run=is_dry_run, is_lenient=is_lenient)
    write.wants_forecast = is_dry_run and not action.is_deletion
    return idempotency.with_key(node, request, write), list(entries), rejections


def parse_batch(
    calendar: Calendar, grant: Grant, amounts: object, default_at: Span | None, action: Action
) -> tuple[Entries, Rejections]:
    """Return the valid entries of a batch, and the errors of the rest.

    Args:
        amounts: The decoded JSON of the batch.
        default_at: The time for the entries that have none of their own.

    Raises:
        Invalid: The batch as a whole is malformed.
    """
    may_write_everything = grant.may_write_everything()
    is_erasing = action is not Action.INCREMENT

    entries: Entries = {}
    rejections: Rejections = {}
    for number, (text, time, value) in enumerate(_list_items(amounts)):
        try:
            name = parse_name(text)
            if not may_write_everything and not grant.may_write(name):
                raise grant.denial(f"change {text}")
            at = default_at if time is None else _parse_entry_time(str(time), calendar.zone)
            if type(value) is int and abs(value) <= MAX_AMOUNT:  # isinstance() would accept true.
                writes.check_amount(name, value)
                entry = Entry(name, value, at)
            else:
                entry = writes.parse_entry(name, _to_options(value, action), at)
            if is_erasing:
                batch_modes.check_erasing_entry(calendar, entry, action)
            entries[number] = entry
        except Invalid as error:
            rejections[number] = Invalid(f"{text[:MAX_QUOTED]!r}: {error.detail}")
        except Rejected as rejection:
            # The traceback refers to this frame, so storing it would create a reference cycle.
            rejections[number] = rejection.with_traceback(None)

    if default_at and not rejections:
        writes.require_windowed(entry.name for entry in entries.values())
    return entries, rejections


def _parse_entry_time(text: str, zone: tzinfo) -> Span:
    """Parse an entry's time, usually from a cache, since batches tend to repeat the same times."""
    # A time may have any number of decimals, so caching every text would let a caller pin memory.
    parse = _cached_parse_time if len(text) <= MAX_CACHED_TIME_LENGTH else parse_time
    return parse("the time", text, zone)


def _list_items(amounts: object) -> list[Item]:
    """Flatten a batch into one item per entry. Raises Invalid if it has the wrong shape."""
    items: list[Item] = []
    if isinstance(amounts, dict):
        for name, value in amounts.items():
            if isinstance(value, list):
                items.extend(_expand_list(name, value))
            else:
                items.append((name, None, value))

    if not 1 <= len(items) <= MAX_ENTRIES:
        example = '{"visits": 1, "bytes": 512}'
        raise Invalid(
            f"a batch must be a JSON object with 1 to {MAX_ENTRIES} amounts, like {example}"
        )
    return items


def _expand_list(name: str, elements: list[Any]) -> list[Item]:
    """Return an item for each member, or for each [TIME, AMOUNT] pair, in a list."""
    if elements and all(isinstance(element, str) for element in elements):
        return [(name, None, member) for member in elements]
    if elements and all(isinstance(element, list) and len(element) == 2 for element in elements):
        return [(name, time, amount) for time, amount in elements]
    problem = "expected an amount, or a list of members or [TIME, AMOUNT]"
    raise Invalid(f"{name[:MAX_QUOTED]!r}: {problem}")


def _to_options(value: object, action: Action) -> Query:
    """Convert a value such as "alice" or {"max": 10} to the query ?member=alice or ?max=10."""
    if action is Action.INCREMENT:
        if isinstance(value, str):
            return Query(member=value)
        if isinstance(value, dict) and value and set(value).issubset(writes.AMOUNT_PARAMETERS):
            return Query({option: encode_json(number) for option, number in value.items()})
    raise Invalid("the amount must be an integer below 2^53, or an object with amount, min or max")


def _describe_rejections(rejections: Rejections) -> list[dict[str, object]]:
    return [
        {"entry": number, **describe_problem(rejections[number])} for number in sorted(rejections)
    ]
