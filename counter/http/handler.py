"""One connection's thread: parse a request, pass it to the application, send the response.

The docstring of each overridden method says why BaseHTTPRequestHandler is not enough.
"""

import logging
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler
from io import BufferedReader
from time import time
from typing import TYPE_CHECKING, Any

from counter.http.connections import ConnectionPhase
from counter.http.messages import HttpError, RequestHead, Response, format_head
from counter.http.parsing import BodyReader, read_head
from counter.http.streams import send_stream
from counter.http.tls import TlsMixIn

if TYPE_CHECKING:
    from counter.http.server import HardenedMixIn

log = logging.getLogger("counter.http")

# The application is called from many threads, before the body is read, so it can reject a request
# without reading it. If it does not call read_body(), the connection is closed.
Application = Callable[[RequestHead, "RequestHandler"], Response]


class RequestHandler(TlsMixIn, BaseHTTPRequestHandler):
    """Serves the requests on one connection.

    Attributes:
        slot: This connection's entry in the server's connection table. Its phase says which
            deadline applies.
    """

    disable_nagle_algorithm = True
    server: "HardenedMixIn"
    rfile: BufferedReader
    raw_requestline: bytes
    _head: RequestHead  # the current request's method, path and headers
    _has_unread_body: bool

    def parse_request(self) -> bool:
        """Parse strictly. The base class accepts malformed headers and rewrites paths."""
        line = self.raw_requestline
        if line == b"\r\n":  # some clients send one after a body (RFC 9112 section 2.2)
            self.close_connection = self.slot.interruption is not None
            return False
        self.slot.enter(ConnectionPhase.READING)
        try:
            head = self._head = read_head(line, self.rfile)
        except HttpError as error:
            self.command = ""
            self._send_and_close((self.slot.interruption or error).to_response())
            return False
        self.command = head.method
        self._has_unread_body = head.content_length != 0
        return True

    def respond(self) -> None:
        """Pass the current request to the application and send its response."""
        head, slot = self._head, self.slot
        slot.enter(ConnectionPhase.HANDLING)
        response = self.server.application(head, self)
        # An unread body would be parsed as the next request.
        if not head.keep_alive or self._has_unread_body or slot.must_close():
            self._send_and_close(response)
            return
        if head.version == "HTTP/1.0":
            response.headers += (("Connection", "keep-alive"),)
        self._send(response)
        self.close_connection = False
        slot.enter(ConnectionPhase.IDLE)
        self.server.accept_priority.give_way()

    do_GET = do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = do_OPTIONS = respond

    def _send(self, response: Response) -> None:
        head = format_head(response, time())
        if self.command == "HEAD":
            self.slot.write(head)
        elif isinstance(response.body, bytes):
            self.slot.write(head + response.body)  # one system call and one packet
        else:
            self.slot.write(head)
            send_stream(self.slot, response.body)

    def _send_and_close(self, response: Response) -> None:
        self.close_connection = True
        response.headers += (("Connection", "close"),)
        self._send(response)
        self.slot.linger()

    # For the application

    def read_body(self, max_bytes: int) -> bytes:
        """Read the current request's body. The base class cannot decode chunked bodies.

        Raises:
            HttpError: The body is malformed, too slow, or larger than `max_bytes`.
        """
        length = self._head.content_length
        try:
            if "expect" in self._head.headers and (length or 0) <= max_bytes:
                self.slot.write(b"HTTP/1.1 100 Continue\r\n\r\n")
            self.slot.enter(ConnectionPhase.READING)
            body = BodyReader(self.rfile, max_bytes).read(length)
        except HttpError as error:
            reason = self.slot.interruption or error
            raise reason from None
        except OSError:
            raise HttpError(400, "the connection failed during the request") from None
        self.slot.enter(ConnectionPhase.HANDLING)
        self._has_unread_body = False
        return body

    def reserve_stream(self, is_anonymous: bool = False) -> None:
        """Call before returning a stream. Raises HttpError if too many are open."""
        self.server.connections.reserve_stream(self.slot, is_anonymous)

    # The remaining overrides

    def setup(self) -> None:
        """Find the connection's slot."""
        self._accepted_socket = self.request
        self.slot = self.server.connections[self.request]
        self.tls = self.server.tls
        self.command = ""
        self.request.setblocking(True)  # on BSD it inherits the listener's mode
        super().setup()
        self.slot.socket = self.request  # which TLS may have replaced

    def finish(self) -> None:
        """Free the slot before the socket is closed."""
        self.server.connections.remove(self._accepted_socket)
        super().finish()

    def send_error(
        self, code: int, message: str | None = None, explain: str | None = None
    ) -> None:
        """Send a problem document. The base class sends HTML."""
        self._send_and_close(HttpError(code, message or self.responses[code][1]).to_response())

    def log_message(self, format: str, *args: Any) -> None:
        """Use the logging module. The base class writes directly to stderr."""
        log.debug(format, *args)
