"""The steps of a write request, and the handlers that reset or delete a counter.

A handler parses its request into a Write, which has one Entry for each change. It then calls
commit() to apply the write, write_concerns.wait() to wait for any ?acks or ?durable, and respond().

increment() in counter_server.py follows these steps, and batches.py reuses most of them.
crdt/resets.py explains how resets and deletions replicate.
"""

from collections.abc import Iterable

from counter.api import readiness, reads
from counter.api.params import Query, parse_integer
from counter.api.router import Request
from counter.api.writing import idempotency, preconditions, unique_counters, write_concerns
from counter.api.writing.write_concerns import CONCERN_PARAMETERS, Confirmation, WriteConcern
from counter.errors import Invalid
from counter.http.exchange import Response, json_response
from counter.model.names import PLAIN, Name
from counter.model.windows import Calendar, Span
from counter.node.node import Node
from counter.store.operations import Action, Bounds, Entry, Result, Write

AMOUNT_PARAMETERS = ("amount", "min", "max")
INCREMENT_PARAMETERS = (*AMOUNT_PARAMETERS, "member", "at", *CONCERN_PARAMETERS)
RESET_PARAMETERS = ("to", "at", *CONCERN_PARAMETERS)
DELETE_PARAMETERS = CONCERN_PARAMETERS

DEFAULT_AMOUNT = 1

# Caddy rounds Idempotency-Time down to seconds, so even a new request can look a second old. The
# limit has to be above that, and below the default timeouts of nginx (1.8 s) and our client (2 s).
ABANDONED_AFTER_S = 1.5


def reset(node: Node, request: Request) -> Response:
    """POST /reset[/NAME]: set a counter, or one of its windows, to 0 or to ?to=N."""
    options = request.query.with_body("to", request.http.body, int)
    value = options.integer("to") or 0
    return _reset_or_delete(node, request, Action.RESET, value)


def delete(node: Node, request: Request) -> Response:
    """DELETE /count[/NAME]: erase a counter with all of its windows."""
    if request.http.body:
        raise Invalid("DELETE takes no body")
    return _reset_or_delete(node, request, Action.DELETE, value=0)


def _reset_or_delete(node: Node, request: Request, action: Action, value: int) -> Response:
    check_amount(request.name, value)
    entry = Entry(request.name, value, _parse_at(node.store.calendar, request))
    write = idempotency.with_key(node, request, Write([entry], action))
    concern = write_concerns.parse(node, request, is_reset=action is Action.RESET)
    # The hint depends on whether the counter exists, which the write may change, so get it first.
    hint = reads.suggest_windowed(node.store, request.name)
    result = commit(node, request, write, concern)
    confirmation = write_concerns.wait(node, result.id, concern)
    return respond(request, write, result, confirmation, hint)


def commit(node: Node, request: Request, write: Write, concern: WriteConcern | None) -> Result:
    """Apply a write locally, and start replicating it. If this raises Rejected, nothing changed."""
    if concern and concern.is_strict:
        return _commit_strictly(node, request, write, concern)

    preconditions.admit(node, write, concern)
    if write.action is not Action.INCREMENT:
        _drop_if_abandoned(node, request, write)
    return node.replicator.commit(write, now=node.clock.time())


def _drop_if_abandoned(node: Node, request: Request, write: Write) -> None:
    """Raise Invalid if the caller of a reset or a deletion has given up on it.

    Suppose that this node stalls before it reads a reset to 50. The caller times out, repeats the
    reset at another node, and then resets the counter to 0 there. If this node applied the first
    attempt when it woke up, the counter could end at 50. Increments commute, so they are safe.

    A closed connection alone proves nothing, since some callers never wait for the response. So the
    request's Idempotency-Time must also be old.
    """
    sent_at = write.idempotency_key.sent_at if write.idempotency_key else None
    is_old = sent_at is not None and node.clock.time() - sent_at > ABANDONED_AFTER_S
    if is_old and request.http.has_disconnected():
        node.monitor.record_abandoned(write.action.value)
        raise Invalid(
            "a late reset or deletion is dropped once its caller has disconnected;"
            " keep the connection open until the response arrives"
        )


def _commit_strictly(node: Node, request: Request, write: Write, concern: WriteConcern) -> Result:
    """Apply a ?strict write once this node holds the cluster-wide lock; see cluster/mutex.py."""

    def has_given_up() -> bool:
        return concern.has_timed_out(node.clock.monotonic()) or request.http.has_disconnected()

    readiness.require_joined(node, timeout_s=concern.timeout_s)
    preconditions.admit(node, write, concern)
    return node.strict_writes.commit(write, concern.deadline, has_given_up)


# Parsing. These functions neither wait nor change anything, and raise Invalid for a bad request.


def parse_increment(node: Node, request: Request) -> Write:
    """Return the write that POST /increment[/NAME] asks for."""
    at = _parse_at(node.store.calendar, request)
    entry = parse_entry(request.name, request.query, at, request.http.body)
    write = Write([entry])
    if entry.bounds and entry.amount == 0:
        write.is_dry_run = True  # ?amount=0&max=N tests a limit without counting.
    return idempotency.with_key(node, request, write)


def _parse_at(calendar: Calendar, request: Request) -> Span | None:
    """Return the time that ?at gives for the counter in the path, or None without ?at."""
    if "at" not in request.query:
        return None
    require_windowed([request.name])
    return request.query.time("at", calendar.zone)


def parse_entry(name: Name, options: Query, at: Span | None, body: bytes = b"") -> Entry:
    """Parse one increment from `options`, such as ?amount=5&max=10, and from the request body."""
    if "member" in options or name.kind.takes_members:
        return unique_counters.parse_entry(name, options, at, body)

    if body:
        options = options.with_body("amount", body, int)
    entry = Entry(name, DEFAULT_AMOUNT, at)
    if "amount" in options:
        entry.amount = parse_integer("amount", options["amount"])
    if "min" in options or "max" in options:
        entry.bounds = _parse_bounds(options)
    return entry


def check_amount(name: Name, amount: int) -> None:
    """Raise Invalid if a batch or a reset gives a nonzero amount for a unique counter."""
    if amount != 0 and name.kind.takes_members:
        raise Invalid("a unique counter takes a member, and can only be reset to 0")


def require_windowed(names: Iterable[Name]) -> None:
    """Raise Invalid unless at least one of the counters has windows for ?at to choose from."""
    if all(name.width is PLAIN for name in names):
        raise Invalid("`at` requires a windowed counter, such as visits@1d")


def _parse_bounds(options: Query) -> Bounds:
    minimum = options.integer("min")
    maximum = options.integer("max")
    if minimum is not None and maximum is not None and minimum > maximum:
        raise Invalid("min is greater than max, so no count can fit; correct one of them")
    return Bounds(minimum, maximum)


# Responding


def respond(
    request: Request,
    write: Write,
    result: Result,
    confirmation: Confirmation | None,
    hint: dict[str, object] | None = None,
) -> Response:
    """Return the response to a write to one counter, with the write's id and the counter's name.

    The new count and the `hint` (from reads.suggest_windowed) are included only if the caller may
    read the counter. An untrusted caller may be allowed to increment a counter but not to see it.
    """
    name = write.entries[0].name
    fields: dict[str, object] = {"id": str(result.id)} if result.id else {}
    fields["name"] = name.text
    if request.grant.may_read(name):
        count = result.counts[name.text]
        fields["count"] = count
        if hint:
            fields.update(hint)
        if name.kind.has_estimates:
            fields["exact"] = name.kind.is_exact(count)
    return write_response(fields, result, confirmation)


def write_response(
    fields: dict[str, object], result: Result, confirmation: Confirmation | None
) -> Response:
    """Return the response to a single write or a batch: `fields`, plus any write concern's outcome.

    The status is 200, or 202 (Accepted) if the write was applied but its concern timed out.
    """
    status = 200
    if confirmation:
        fields = fields | confirmation.fields
        if not confirmation.is_met:
            status = 202

    response = json_response(fields, status)
    if result.is_replay:
        response.headers["Idempotent-Replayed"] = "true"
    return response
