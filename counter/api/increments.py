"""Handlers that change counters.

The client can ask to wait until several nodes hold its increment (?acks=2), or until it is on
the disk (?durable=true).  If this takes longer than the timeout, the status is 202 instead of
200.  The increment is counted in both cases.
"""

import re
import time
from collections.abc import Iterable
from typing import NamedTuple

from counter.api import parameters
from counter.api.handlers import AppContext, format_json
from counter.api.parameters import Query
from counter.crdt.bounds import NO_BOUNDS
from counter.crdt.errors import (
    KeyReused,
    NotCounted,
    OutOfBounds,
    TooManyCounters,
    TooManyKeys,
    WindowEnded,
)
from counter.crdt.identifiers import format_increment_id
from counter.crdt.store import IncrementResult
from counter.http.http1 import HttpError, Request, stopping

MAX_ACKS = 999_999
JOIN_WAIT_S = 1.0  # a node that has just been started needs a moment to learn the time
TIME_UNKNOWN = (
    "this node does not know the time, which keys and windows need: it has not joined yet, or"
    " the clocks of the nodes differ"
)

UUID7 = re.compile(
    r"([0-9a-f]{8})-([0-9a-f]{4})-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}\Z", re.IGNORECASE
)


class WaitOptions(NamedTuple):
    """The conditions for the answer: the client waits until they are true."""

    acks: int | None  # the number of nodes that hold the increment, with this one
    durable: bool  # the increment is on the disk
    timeout_s: float


def increment(node: AppContext, request: Request, query: Query, name: str) -> bytes:
    """Add an amount to a counter: POST /increment/NAME."""
    bounds = parameters.parse_bounds(query)
    amount = parameters.parse_amount(
        request, query, "amount", default=1, may_be_zero=bounds is not NO_BOUNDS
    )
    options = parse_wait_options(node, query)
    key = check_request(node, request, [name])

    if amount == 0:  # the client only wants to know whether the counter is within the bounds
        value = node.counter.value(name, node.now())
        bounds.check(value, amount)
        return format_json({"name": name, "count": value})
    counted = node.counter.increment(name, amount, node.now(), key, bounds)
    return wait_and_answer(node, counted, options, name)


def increment_many(node: AppContext, request: Request, query: Query, _: str) -> bytes:
    """Add amounts to several counters, to all of them or to none: POST /increments."""
    amounts = parameters.parse_batch(request.body)
    options = parse_wait_options(node, query)
    key = check_request(node, request, amounts)

    counted = node.counter.increment_many(amounts, node.now(), key)
    return wait_and_answer(node, counted, options)


def reset(node: AppContext, request: Request, query: Query, name: str) -> bytes:
    """Set a counter to a new value: POST /reset/NAME, or DELETE /count/NAME for 0."""
    if "@" in name:
        raise HttpError(400, "a counter with windows cannot be reset; its windows expire")
    new_value = 0
    if request.method == "POST":
        new_value = parameters.parse_amount(request, query, "to", default=0, may_be_zero=True)
    options = parse_wait_options(node, query)
    key = check_request(node, request, [name])

    counted = node.counter.reset(name, new_value, node.now(), key)
    return wait_and_answer(node, counted, options, name)


def show_increment(node: AppContext, _: Request, __: Query, increment_id: str) -> bytes:
    """Tell whether this node holds an increment: GET /increments/ID."""
    dot = parameters.parse_dot(increment_id)
    if not node.counter.has_applied(dot):
        raise HttpError(404, "this node has not received that increment")
    return format_json({"id": format_increment_id(dot), "applied": True})


def explain(error: NotCounted) -> HttpError:
    """Return the answer to a request that was not counted."""
    match error:
        case KeyReused():
            detail = "this idempotency key was used before, for a different request"
            return HttpError(422, detail, cause="key-reused")
        case OutOfBounds():
            detail = "the counter would leave the bounds min and max of the request"
            return HttpError(409, detail, cause="out-of-bounds", count=error.value)
        case TooManyCounters():
            detail = "this node cannot create another counter (--max-counters)"
            return HttpError(507, detail, cause="counters-full")
        case TooManyKeys():
            detail = "this node cannot store another idempotency key now"
            return HttpError(503, detail, [("Retry-After", "60")], cause="keys-full")
        case WindowEnded():
            detail = "this node has removed that window already; use another node"
            return HttpError(503, detail, cause="window-ended")
    return stopping()


def check_request(node: AppContext, request: Request, names: Iterable[str]) -> str | None:
    """Check whether a client may change these counters now.

    Returns the idempotency key of the request, or None if it has no key.
    """
    key = parameters.parse_idempotency_key(request)
    needs_time = key is not None or "@" in "".join(names)
    if needs_time and not node.waiters.wait(lambda: node.cluster.knows_time, JOIN_WAIT_S):
        raise HttpError(503, TIME_UNKNOWN, cause="time-unknown")
    grant = node.tokens.require_grant(request)
    grant.check(names)
    if key is None:
        return None
    check_age(key, node.now(), node.config.idempotency_window)
    return grant.make_private_key(key)


def check_age(key: str, now: float, window_s: float) -> None:
    """Refuse a UUIDv7 that is too old.  Its first 48 bits are milliseconds since 1970."""
    match = UUID7.match(key)
    if match is None:
        return
    created_at = int(match[1] + match[2], 16) / 1000
    if now - created_at > window_s:
        detail = "this idempotency key is a UUIDv7 that is older than --idempotency-window"
        raise HttpError(400, detail, cause="key-too-old")


def parse_wait_options(node: AppContext, query: Query) -> WaitOptions:
    acks = parameters.parse_integer(query, "acks", MAX_ACKS)
    durable = parameters.parse_choice(query, "durable", ("false", "true")) == "true"
    timeout_s = parameters.parse_timeout(query, ("acks", "durable"))
    if durable and (node.store is None or node.config.fsync == "never"):
        raise HttpError(400, "durable needs a node with --data and without --fsync never")
    return WaitOptions(acks, durable, timeout_s)


def wait_and_answer(
    node: AppContext, counted: IncrementResult, options: WaitOptions, name: str | None = None
) -> bytes:
    """Wait for other nodes and for the disk, as the client wants it.  Returns the response.

    `name` is the counter, unless the request was for several.
    """
    node.cluster.push_soon()
    fields: dict[str, object] = {"id": format_increment_id(counted.dot)}
    if name is None:
        fields["counts"] = counted.values
    else:
        fields |= {"name": name, "count": counted.values[name]}
    status = 200
    deadline = time.monotonic() + options.timeout_s
    if options.durable and node.store is not None:
        is_saved = node.store.wait_until_saved(counted.dot, options.timeout_s)
        fields["durable"] = is_saved
        if not is_saved:
            status = 202
    if options.acks is not None:
        remaining_s = max(0.0, deadline - time.monotonic())
        acks = node.cluster.wait_for_acks(counted.dot, options.acks, remaining_s)
        fields["acks"] = acks
        if acks < options.acks:
            status = 202
    headers = []
    if counted.is_replay:
        headers.append(("Idempotent-Replayed", "true"))
    return format_json(fields, status, headers)
