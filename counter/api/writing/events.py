"""POST /events: apply many writes that each have their own idempotency key, and wait only once.

    {"events": [
        {"idempotency_key": "call-1", "amounts": {"tokens/acme@1mo": 1200}, "at": "2026-11"},
        {"idempotency_key": "call-2", "amounts": {"tokens/bolt@1mo": 300}}
    ]}

An *event* is a request to POST /increments (see batches.py), written as one JSON object. So it
counts once, whether it arrives here or there. A safe write spends most of its time waiting for a
peer and for the disk, and the events of one request share that wait.

Unlike a batch, the request is not atomic. The events are applied one after another, and one that is
rejected does not affect the others. The response has the outcome of each, and its status is:

    200   Every event has counted, and meets ?acks and ?durable.
    207   Some events were rejected. All others have counted, and meet ?acks and ?durable.
    202   The wait for ?acks or ?durable has timed out, whether or not events were rejected.
"""

from dataclasses import replace
from http import HTTPStatus

from counter.api import fullness
from counter.api.accuracy import describe_accuracy
from counter.api.params import MAX_QUOTED, parse_json, parse_time
from counter.api.router import Request
from counter.api.writing import batches, idempotency, preconditions, write_concerns
from counter.api.writing.write_concerns import Confirmation, WriteConcern
from counter.crdt.table import WriteId
from counter.errors import Invalid, Reason, Rejected
from counter.http.exchange import Response, describe_problem, json_response
from counter.node.access import Grant
from counter.node.node import Node
from counter.store.operations import Action, Result, Write

EVENTS_PARAMETERS = ("acks", "durable", "timeout")
MAX_EVENTS = 100

HEADERS_BY_FIELD = {header.replace("-", "_"): header for header in idempotency.KNOWN_HEADERS}
FIELDS = ("amounts", "at", *HEADERS_BY_FIELD)

EventResult = dict[str, object]  # An event's entry in the response.


def write_events(node: Node, request: Request) -> Response:
    """POST /events: apply each event on its own, and then wait for all of them together."""
    concern = write_concerns.parse(node, request)

    try:
        with batches.hold_slot(node, request, "/events", concern):
            events = _parse_events(node, request)
            outcomes, write_ids = _apply_events(node, events, concern)
        confirmation = _wait_for_all(node, write_ids, concern)
    finally:
        # Push once, and last: a wait for ?acks syncs too, and an earlier push would repeat that.
        node.replicator.push()

    if not confirmation.is_met:
        status = HTTPStatus.ACCEPTED
    elif len(write_ids) < len(events):
        status = HTTPStatus.MULTI_STATUS
    else:
        status = HTTPStatus.OK
    return json_response({"events": outcomes, **confirmation.fields}, status.value)


def _apply_events(
    node: Node, events: list[Write | Rejected], concern: WriteConcern | None
) -> tuple[list[EventResult], list[WriteId]]:
    """Return the outcome of each event, and the ids of those that have counted, now or earlier."""
    outcomes = []
    write_ids: list[WriteId] = []
    for event in events:
        if isinstance(event, Rejected):
            outcomes.append(describe_problem(event))
            continue
        try:
            preconditions.admit(node, event, concern)
            result = node.replicator.apply(event, now=node.clock.time())
        except Rejected as error:
            outcomes.append(_handle_rejection(node, error, has_counted=bool(write_ids)))
        else:
            assert result.id, "only a dry run has no id"
            write_ids.append(result.id)
            outcomes.append(_describe_success(result))
    return outcomes, write_ids


def _describe_success(result: Result) -> EventResult:
    return {
        "status": HTTPStatus.OK.value,
        "id": str(result.id),
        "counts": result.counts,
        "replayed": result.is_replay,
        **describe_accuracy(result.counts),
    }


def _handle_rejection(node: Node, error: Rejected, *, has_counted: bool) -> EventResult:
    """Return the outcome of an event that the node has rejected, or else fail the whole request.

    A 503, as from a node that is stopping, says nothing about the event, and the client should try
    another node. So a 503 ends the request. If earlier events have counted, it needs its own type,
    since every other 503 promises that nothing did.
    """
    error = fullness.with_advice(node, error)
    node.monitor.record_skipped(error)
    if error.reason.status != HTTPStatus.SERVICE_UNAVAILABLE:
        return describe_problem(error)
    if has_counted:
        detail = f"only some of the events have counted, so send them all again: {error.detail}"
        raise Rejected(Reason.INTERRUPTED, detail, wait_s=error.wait_s)
    raise error


def _wait_for_all(
    node: Node, write_ids: list[WriteId], concern: WriteConcern | None
) -> Confirmation:
    """Wait until all the writes meet `concern`, and return the outcome of the least safe one.

    A node that has a writer's write also has that writer's earlier ones, so only the last write of
    each writer matters. There can be several writers, because a replayed event has the id of its
    first attempt, which another node may have accepted. One sync or save carries the writes of all
    writers, so normally only the first of these waits takes any time.
    """
    if concern is None or not write_ids:
        return Confirmation({}, is_met=True)

    deadline = node.clock.monotonic() + concern.timeout_s
    last_ids = {write_id.writer: write_id for write_id in sorted(write_ids)}
    confirmations = []
    for write_id in last_ids.values():
        remaining = replace(concern, timeout_s=deadline - node.clock.monotonic())
        if confirmation := write_concerns.wait(node, write_id, remaining):
            confirmations.append(confirmation)

    names = confirmations[0].fields
    fields = {name: min(each.fields[name] for each in confirmations) for name in names}
    return Confirmation(fields, is_met=all(each.is_met for each in confirmations))


# Parsing


def _parse_events(node: Node, request: Request) -> list[Write | Rejected]:
    """Return the write or the error of each event. Raises Invalid if the whole request is bad."""
    events: list[Write | Rejected] = []
    for document in _list_documents(request.http.body):
        try:
            events.append(_parse_event(node, request.grant, document))
        except Rejected as error:
            # The traceback refers to this frame, so storing it would create a reference cycle.
            events.append(error.with_traceback(None))

    entry_count = sum(len(event.entries) for event in events if isinstance(event, Write))
    if entry_count > batches.MAX_ENTRIES:
        raise Invalid(f"the events may have {batches.MAX_ENTRIES} amounts in all; send fewer")
    return events


def _list_documents(body: bytes) -> list[object]:
    """Return the JSON value of each event. Raises Invalid if the body has the wrong shape."""
    document = parse_json(body)
    if isinstance(document, dict) and list(document) == ["events"]:
        events = document["events"]
        if isinstance(events, list) and 1 <= len(events) <= MAX_EVENTS:
            return events
    raise Invalid(f'the body must be {{"events": [...]}}, with 1 to {MAX_EVENTS} events')


def _parse_event(node: Node, grant: Grant, document: object) -> Write:
    """Return the write that an event asks for. Raises Rejected."""
    if not isinstance(document, dict):
        raise Invalid("an event must be a JSON object")
    for field in document:
        if field not in FIELDS:
            raise Invalid(f"unknown field {field[:MAX_QUOTED]!r}; an event has {', '.join(FIELDS)}")
    if not isinstance(document.get("idempotency_key"), str):
        raise Invalid("an event needs a string as its idempotency_key")

    calendar = node.store.calendar
    at_text = _get_text(document, "at")
    at = None if at_text is None else parse_time("at", at_text, calendar.zone)
    amounts = document.get("amounts")
    entries, rejections = batches.parse_batch(calendar, grant, amounts, at, Action.INCREMENT)
    if rejections:
        raise rejections[min(rejections)]
    if any(entry.bounds for entry in entries.values()):
        raise Invalid("an event cannot have min or max; send it to POST /increments instead")

    headers = {}
    for field, header in HEADERS_BY_FIELD.items():
        if (text := _get_text(document, field)) is not None:
            headers[header] = text
    write = Write(list(entries.values()))
    write.idempotency_key = idempotency.parse_key(node, grant, headers, write)
    return write


def _get_text(document: dict[str, object], field: str) -> str | None:
    """Return a field as it would appear in a URL or a header, or None if it is missing or null."""
    value = document.get(field)
    if isinstance(value, dict | list):
        raise Invalid(f"{field} must be a string or a number")
    return None if value is None else str(value)
