"""The other ways to change counters: batches, resets and deletions."""

from collections.abc import Callable
from dataclasses import dataclass

from counter.api.concerns import CONFIRMATION, Confirmation, Confirmations
from counter.api.params import MAX_BATCH, check_integer, parse_json
from counter.api.router import Request
from counter.api.writes import Action, WriteParser, render_result, render_write
from counter.crdt.table import WriteId
from counter.errors import Invalid
from counter.http.exchange import Problem, Response, json_response
from counter.model.names import Name, parse_name
from counter.store.operations import Result, Write
from counter.store.store import Store

# The query parameters of each route.
BATCH = ("at", *CONFIRMATION)
RESET = ("to", "at", *CONFIRMATION)
DELETE = CONFIRMATION


@dataclass(frozen=True)
class Changes:
    """The handlers. Each takes the same steps as an increment in counter_server.py."""

    store: Store
    parser: WriteParser
    push_soon: Callable[[], None]
    confirmations: Confirmations

    def increment_many(self, request: Request) -> Response:
        """POST /increments: add to several counters atomically."""
        amounts = _parse_batch(request)
        write = self.parser.parse(request, Action.INCREMENT, amounts)
        result, confirmation = self._apply(self.store.increment, write, request)
        names = [name.text for name, _ in amounts]
        counts = dict(zip(names, result.counts, strict=True))
        return render_result({"counts": counts}, result, confirmation)

    def reset(self, request: Request) -> Response:
        """POST /reset[/NAME]: set a counter, or one of its windows, to 0 or to ?to=N."""
        value = request.query.integer_or_body("to", request.http.body, default=0)
        write = self.parser.parse(request, Action.RESET, [(request.name, value)])
        result, confirmation = self._apply(self.store.reset, write, request)
        return render_write(request, result, confirmation)

    def delete(self, request: Request) -> Response:
        """DELETE /count[/NAME]: erase a counter, with all of its windows."""
        if request.http.body:
            raise Invalid("DELETE takes no body")
        write = self.parser.parse(request, Action.DELETE, [(request.name, 0)])
        result, confirmation = self._apply(self.store.delete, write, request)
        return render_write(request, result, confirmation)

    def show_increment(self, request: Request) -> Response:
        """GET /increments/ID: say whether this node has applied a write."""
        write_id = WriteId.parse(request.id)
        if write_id is None or not write_id.is_in(self.store.vector()):
            raise Problem(404, "this node has not applied an increment with this id")
        return json_response({"id": str(write_id), "applied": True})

    def _apply(
        self, change: Callable[[Write], Result], write: Write, request: Request
    ) -> tuple[Result, Confirmation]:
        concern = self.confirmations.parse(request.query)
        result = change(write)
        self.push_soon()
        return result, self.confirmations.wait(concern, result.id)


def _parse_batch(request: Request) -> list[tuple[Name, int]]:
    document = parse_json(request.http.body)
    if not isinstance(document, dict) or not 0 < len(document) <= MAX_BATCH:
        raise Invalid(f"the body must be a JSON object of 1 to {MAX_BATCH} names and amounts")
    amounts = []
    for text, amount in document.items():
        try:
            amounts.append((parse_name(text), check_integer("the amount", amount)))
        except Invalid as error:
            raise Invalid(f"{text!r}: {error.detail}") from None
    for name, _ in amounts:
        if not request.grant.may_write(name):
            raise request.grant.refusal(f"change {name.text}")
    return amounts
