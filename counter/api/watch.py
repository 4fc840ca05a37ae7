"""GET /watch: a counter's value and its changes, as server-sent events."""

import json
import math
from collections.abc import Iterator

from counter.api.access import Tokens
from counter.api.reads import Reader
from counter.api.router import Request
from counter.errors import Reason, Rejected
from counter.http.connections import ConnectionTable
from counter.http.exchange import Response

KEEP_ALIVE_S = 15
STREAM_FRACTION = 0.9  # of --max-connections
ANONYMOUS_STREAM_FRACTION = 0.45


def watch(
    reader: Reader, tokens: Tokens, connections: ConnectionTable, request: Request
) -> Response:
    """GET /watch[/NAME]: stream a counter's value, and each change."""
    fraction = ANONYMOUS_STREAM_FRACTION if request.grant.is_anonymous else STREAM_FRACTION
    if len(connections.streams) >= math.ceil(fraction * connections.limit):
        raise Rejected(Reason.CONNECTIONS_FULL, "the other connections are kept for requests")
    reader.describe(request.name)  # fail now, while we can still send an error status
    headers = {"X-Accel-Buffering": "no"}  # or else nginx would hold the events back
    events = _poll(reader, tokens, request)
    return Response(events, headers=headers, content_type="text/event-stream")


def _poll(reader: Reader, tokens: Tokens, request: Request) -> Iterator[bytes]:
    """Yield events. Polling coalesces changes, and sees new windows and revoked tokens too."""
    authorization = request.http.headers.get("authorization")
    previous, sent_at = None, 0.0
    try:
        while not reader.lifecycle.is_stopping:
            if not tokens.authenticate(authorization).may_read(request.name):
                return
            joining = {"joining": True} if reader.lifecycle.is_joining() else {}
            fields = reader.describe(request.name) | joining
            now = reader.clock.monotonic()
            if fields != previous:
                previous, sent_at = fields, now
                yield f"data: {json.dumps(fields)}\n\n".encode()
            elif now > sent_at + KEEP_ALIVE_S:
                sent_at = now
                yield b": keep-alive\n\n"
            yield b""  # a pause
    except Rejected:
        return  # the client learns why when it reconnects
