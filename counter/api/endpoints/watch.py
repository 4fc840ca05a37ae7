"""GET /watch: a counter's value and its changes, as server-sent events."""

import json
import math
from collections.abc import Iterator
from dataclasses import dataclass

from counter.api.access import Tokens
from counter.api.reads import CountReader
from counter.api.router import Request
from counter.cluster.lifecycle import Lifecycle
from counter.errors import Rejected
from counter.http.connections import ConnectionTable
from counter.http.exchange import Problem, Response
from counter.process.clock import Clock

KEEP_ALIVE_S = 15
STREAM_FRACTION = 0.9  # of --max-connections
ANONYMOUS_STREAM_FRACTION = 0.45


@dataclass(frozen=True)
class Watches:
    """The handler."""

    reader: CountReader
    lifecycle: Lifecycle
    tokens: Tokens
    connections: ConnectionTable
    clock: Clock

    def watch(self, request: Request) -> Response:
        """GET /watch[/NAME]: stream a counter's value, and each change."""
        fraction = ANONYMOUS_STREAM_FRACTION if request.grant.is_anonymous else STREAM_FRACTION
        if len(self.connections.streams) >= math.ceil(fraction * self.connections.limit):
            raise Problem(503, "the other connections are kept for requests", "connections-full")
        self.reader.describe(request.name)  # raises now what could not be reported later
        headers = {"X-Accel-Buffering": "no"}  # or else nginx would hold the events back
        return Response(self._poll(request), headers=headers, content_type="text/event-stream")

    def _poll(self, request: Request) -> Iterator[bytes]:
        """Yield events. Polling coalesces changes, and sees new windows and revoked tokens too."""
        previous, sent_at = None, 0.0
        try:
            while not self.lifecycle.is_stopping and self._is_still_allowed(request):
                joining = {"joining": True} if self.lifecycle.is_joining() else {}
                fields = self.reader.describe(request.name) | joining
                now = self.clock.monotonic()
                if fields != previous:
                    previous, sent_at = fields, now
                    yield f"data: {json.dumps(fields)}\n\n".encode()
                elif now > sent_at + KEEP_ALIVE_S:
                    sent_at = now
                    yield b": keep-alive\n\n"
                yield b""  # a pause
        except Rejected:
            return  # the client learns why when it reconnects

    def _is_still_allowed(self, request: Request) -> bool:
        grant = self.tokens.authenticate(request.http.headers.get("authorization"))
        return grant.may_read(request.name)
