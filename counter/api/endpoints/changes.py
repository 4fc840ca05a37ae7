"""Resets and deletions, and asking whether a write has arrived."""

from counter.api.concerns import CONFIRMATION
from counter.api.router import Request
from counter.api.writes import Action, Writer, render_write
from counter.crdt.table import WriteId
from counter.errors import Invalid, Reason, Rejected
from counter.http.exchange import Response, json_response
from counter.store.store import Store

# The query parameters of each route.
RESET = ("to", "at", *CONFIRMATION)
DELETE = CONFIRMATION


def reset(writer: Writer, request: Request) -> Response:
    """POST /reset[/NAME]: set a counter, or one of its windows, to 0 or to ?to=N."""
    request.query.add_body("to", request.http.body)
    write = writer.parse(request, Action.RESET, request.query.integer("to") or 0)
    result, confirmation = writer.apply(writer.store.reset, write, request.query)
    return render_write(request, result, confirmation)


def delete(writer: Writer, request: Request) -> Response:
    """DELETE /count[/NAME]: erase a counter, with all of its windows."""
    if request.http.body:
        raise Invalid("DELETE takes no body")
    write = writer.parse(request, Action.DELETE, amount=0)
    result, confirmation = writer.apply(writer.store.delete, write, request.query)
    return render_write(request, result, confirmation)


def show_increment(store: Store, request: Request) -> Response:
    """GET /increments/ID: say whether this node has applied a write."""
    write_id = WriteId.parse(request.id)
    if write_id is None or not write_id.is_in(store.vector()):
        raise Rejected(Reason.NOT_FOUND, "this node has not applied an increment with this id")
    return json_response({"id": str(write_id), "applied": True})
