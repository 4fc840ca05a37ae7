"""GET /watch: a counter's value as a stream of server-sent events."""

import threading
import time
from dataclasses import dataclass

from counter.api.readiness import Readiness
from counter.api.reads import describe_counter
from counter.api.router import Request
from counter.crdt.windows import is_windowed
from counter.http.messages import JSON, HttpError, Response, Stream
from counter.security.tokens import Needs, Tokens
from counter.store import CounterStore
from counter.threads.waiters import Waiters

EVENT_INTERVAL_S = 0.1  # minimum time between events on a stream
CHECK_INTERVAL_S = 1.0  # an idle stream rechecks its window, client and token this often
COMMENT_INTERVAL_S = 15.0  # proxies close streams that stay silent


@dataclass(frozen=True)
class Watches:
    """The handler. A stream ends when `waiters` is closed."""

    store: CounterStore
    readiness: Readiness
    tokens: Tokens
    waiters: Waiters

    def watch(self, request: Request) -> Response:
        """GET /watch/NAME: stream a counter's value as server-sent events."""
        if is_windowed(request.name):
            self.readiness.reject_doubted_clock()
        request.connection.reserve_stream(is_anonymous=not request.grant.token_hash)
        # X-Accel-Buffering stops nginx from holding events back.
        headers = (("X-Accel-Buffering", "no"),)
        return Response(200, self._events(request), headers, "text/event-stream")

    def _events(self, request: Request) -> Stream:
        """Yield an event after each change, and b"" when there is nothing to send."""
        name = request.name
        changed = threading.Event()
        sent_fields = None
        sent_at = 0.0  # monotonic time
        try:
            while not self.waiters.is_closed:
                # The token file can change while the stream is open.
                if not self.tokens.find_grant(request.head.headers).allows(Needs.READ, name):
                    return
                # Subscribe before reading the value, or a change between the two would be missed.
                self.store.subscriptions.add(changed.set, name)
                fields = describe_counter(name, self.store, self.readiness)
                event = b""
                if fields != sent_fields:
                    event = f"data: {JSON.encode(fields)}\n\n".encode()
                elif time.monotonic() > sent_at + COMMENT_INTERVAL_S:
                    event = b":\n\n"
                yield event
                if event:
                    sent_fields = fields
                    sent_at = time.monotonic()
                time.sleep(EVENT_INTERVAL_S)
                changed.wait(CHECK_INTERVAL_S)
                changed.clear()
        except HttpError:
            return  # the clock is in doubt; the client gets that error when it reconnects
        finally:
            self.store.subscriptions.remove(changed.set, name)
