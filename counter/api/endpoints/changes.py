"""The other ways to change counters: batches, resets and deletions."""

from counter.api.access import Grant
from counter.api.concerns import CONFIRMATION
from counter.api.params import MAX_BATCH, check_integer, parse_json
from counter.api.router import Request
from counter.api.writes import Action, Writer, render_result, render_write
from counter.crdt.table import WriteId
from counter.errors import Invalid, Reason, Rejected
from counter.http.exchange import Response, encode_json, json_response
from counter.model.names import Name, parse_name
from counter.store.store import Store

# The query parameters of each route.
BATCH = ("at", *CONFIRMATION)
RESET = ("to", "at", *CONFIRMATION)
DELETE = CONFIRMATION


def batch(writer: Writer, request: Request) -> Response:
    """POST /increments: add to several counters atomically."""
    document = parse_json(request.http.body)
    if not isinstance(document, dict) or not 0 < len(document) <= MAX_BATCH:
        raise Invalid(f"the body must be a JSON object of 1 to {MAX_BATCH} names and amounts")
    write = writer.parse(request, Action.INCREMENT, _parse_batch(document, request.grant))
    result, confirmation = writer.apply(writer.store.increment, write, request.query)
    counts = dict(zip(document, result.counts, strict=True))
    return render_result(f'"counts": {encode_json(counts)}', result, confirmation)


def reset(writer: Writer, request: Request) -> Response:
    """POST /reset[/NAME]: set a counter, or one of its windows, to 0 or to ?to=N."""
    value = request.query.integer_or_body("to", request.http.body, default=0)
    write = writer.parse(request, Action.RESET, [(request.name, value)])
    result, confirmation = writer.apply(writer.store.reset, write, request.query)
    return render_write(request, result, confirmation)


def delete(writer: Writer, request: Request) -> Response:
    """DELETE /count[/NAME]: erase a counter, with all of its windows."""
    if request.http.body:
        raise Invalid("DELETE takes no body")
    write = writer.parse(request, Action.DELETE, [(request.name, 0)])
    result, confirmation = writer.apply(writer.store.delete, write, request.query)
    return render_write(request, result, confirmation)


def show_increment(store: Store, request: Request) -> Response:
    """GET /increments/ID: say whether this node has applied a write."""
    write_id = WriteId.parse(request.id)
    if write_id is None or not write_id.is_in(store.vector()):
        raise Rejected(Reason.NOT_FOUND, "this node has not applied an increment with this id")
    return json_response({"id": str(write_id), "applied": True})


def _parse_batch(document: dict[str, object], grant: Grant) -> list[tuple[Name, int]]:
    amounts = []
    for text, amount in document.items():
        try:
            amounts.append((parse_name(text), check_integer("the amount", amount)))
        except Invalid as error:
            raise Invalid(f"{text!r}: {error.detail}") from None
    if "" not in grant.write:  # which covers every name
        for name, _ in amounts:
            if not grant.may_write(name):
                raise grant.refusal(f"change {name.text}")
    return amounts
