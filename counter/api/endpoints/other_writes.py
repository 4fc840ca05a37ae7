"""Batches, resets and deletions. They take the same steps as POST /increment."""

from collections.abc import Callable
from dataclasses import dataclass

from counter.api.parameters import parse_amount, parse_id
from counter.api.router import Request
from counter.api.write_concern import WRITE_CONCERN, Confirmations
from counter.api.writes import WriteParser, render_result, render_write
from counter.crdt.identifiers import format_increment_id
from counter.http.messages import HttpError, Response, json_response
from counter.store import CounterStore

# The query parameters of each route.
BATCH = ("at", *WRITE_CONCERN)
RESET = ("to", "at", *WRITE_CONCERN)
DELETE = WRITE_CONCERN


@dataclass(frozen=True)
class OtherWrites:
    """The handlers. `push_soon` starts the replication of a write."""

    store: CounterStore
    parser: WriteParser
    push_soon: Callable[[], None]
    confirmations: Confirmations

    def increment_many(self, request: Request) -> Response:
        """POST /increments: add amounts to several counters atomically."""
        write = self.parser.parse_batch(request)
        result = self.store.increment_many(write.amounts, write.now, write.key, write.options)
        self.push_soon()
        confirmation = self.confirmations.wait(write.concern, result.id)
        return render_result(result, {"counts": result.values}, confirmation)

    def reset(self, request: Request) -> Response:
        """POST /reset/NAME: set a counter, or one of its windows, to a value."""
        value = parse_amount(request.body, request.query, "to", default=0, allow_zero=True)
        write = self.parser.parse_reset(request, value)
        result = self.store.resets.reset(write.name, value, write.now, write.key, write.options)
        self.push_soon()
        return render_write(write, result, self.confirmations.wait(write.concern, result.id))

    def delete(self, request: Request) -> Response:
        """DELETE /count/NAME: delete a counter, with all of its windows."""
        write = self.parser.parse_reset(request, value=0)
        result = self.store.resets.delete(write.name, write.now, write.key)
        self.push_soon()
        return render_write(write, result, self.confirmations.wait(write.concern, result.id))

    def show_increment(self, request: Request) -> Response:
        """GET /increments/ID: report whether this node has applied a write."""
        increment_id = parse_id(request.name)
        if not self.store.has_applied(increment_id):
            raise HttpError(404, "this node has not received that increment")
        return json_response({"id": format_increment_id(increment_id), "applied": True})
