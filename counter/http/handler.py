"""Requests and responses on one connection. connections.py has the deadlines and the limits."""

import contextlib
import math
import socket
import threading
from collections.abc import Callable, Iterable, Iterator
from http.server import BaseHTTPRequestHandler
from io import BufferedReader
from typing import Any

from counter.errors import Invalid, Rejected
from counter.http import exchange
from counter.http.connections import CLIENT_TIMEOUT_S, LINGER_S, ConnectionTable
from counter.http.exchange import BLOCK_BYTES, HttpRequest, Response

MAX_BODY_BYTES = 64 * 1024  # from a client; a peer's body is a stream, with a limit on its lines
STREAM_PAUSE_S = 0.1
MAX_POLLS_PER_S = 1000  # for all streams together, so that many idle ones cost little

PEER_PREFIX = "/internal/"
PROBES = {"/healthz", "/readyz", "/metrics"}  # like peers, these may use the reserved connections
TLS_HANDSHAKE = b"\x16"  # its first byte

ClientHandler = Callable[[HttpRequest], Response]  # is given a complete request
PeerHandler = Callable[[HttpRequest, Iterator[bytes]], Response]  # reads the body to its end


class RequestHandler(BaseHTTPRequestHandler):
    """Serves the requests on one connection, in its own thread.

    Raising Rejected in any method sends an error response and closes the connection.
    """

    disable_nagle_algorithm = True
    rfile: BufferedReader

    def __init__(
        self, clients: ClientHandler, peers: PeerHandler, table: ConnectionTable, *arguments: Any
    ) -> None:
        self._serve_client = clients
        self._serve_peer = peers
        self._table = table
        super().__init__(*arguments)  # this calls handle()

    def handle(self) -> None:
        """Serve requests until either side closes the connection."""
        threading.current_thread().name = f"http-{self.client_address[1]}"
        with contextlib.suppress(OSError):  # the client has gone, or has been evicted
            try:
                super().handle()
            except Rejected as rejected:
                self._send(exchange.format_refusal(rejected))
                self._linger()

    def handle_one_request(self) -> None:
        """Read a request, with a faster and stricter parser than that of the base class."""
        arrived = self.rfile.peek(1)
        if not arrived:
            self.close_connection = True
            return
        if b"\r\n\r\n" not in arrived:
            if arrived.startswith(TLS_HANDSHAKE):
                raise Invalid("this port speaks HTTP, not HTTPS")
            self._table.mark_waiting(self.connection, CLIENT_TIMEOUT_S)  # for the rest of the head
        line = self.rfile.readline(exchange.MAX_LINE_BYTES + 1)
        if line == b"\r\n":  # some clients send one after a body
            line = self.rfile.readline(exchange.MAX_LINE_BYTES + 1)
        self._respond(exchange.read_head(line, self.rfile))

    def _respond(self, request: HttpRequest) -> None:
        """Pass a request to its handler, and send the response."""
        length = exchange.body_length(request)
        if request.target.startswith(PEER_PREFIX):
            body = self._read_body(request, length, limit=math.inf)
            response = self._serve_peer(request, body)
        else:
            if length != 0:
                request.body = b"".join(self._read_body(request, length, MAX_BODY_BYTES))
            self._table.mark_working(self.connection, is_for_client=request.target not in PROBES)
            response = self._serve_client(request)
        if isinstance(response.body, bytes):
            self._send_whole(request, response, response.body)
        else:
            self._send_stream(request, response, response.body)
        self._table.give_way()

    def _read_body(self, request: HttpRequest, length: int | None, limit: float) -> Iterator[bytes]:
        """Yield the body in blocks. After the last one, the connection counts as working."""
        blocks = exchange.read_body(self.rfile, length, limit)
        self._table.mark_waiting(self.connection, CLIENT_TIMEOUT_S)
        if length != 0 and request.headers.get("expect", "").lower() == "100-continue":
            self.connection.sendall(b"HTTP/1.1 100 Continue\r\n\r\n")
        received = 0
        for block in blocks:
            received += len(block)
            if received >= BLOCK_BYTES:  # only a full block extends the deadline
                received = 0
                self._table.mark_waiting(self.connection, CLIENT_TIMEOUT_S)
            yield block
        self._table.mark_working(self.connection)

    def _linger(self) -> None:
        """Discard input for a moment. Closing with unread input could lose the response."""
        self.connection.shutdown(socket.SHUT_WR)
        self._table.mark_waiting(self.connection, LINGER_S)
        while self.connection.recv(BLOCK_BYTES):
            pass

    def _send_whole(self, request: HttpRequest, response: Response, body: bytes) -> None:
        """Send a response, in one packet if it fits. The base class would take two."""
        wish = request.headers.get("connection", "").lower()
        wants_more = "close" not in wish if request.version == "1.1" else "keep-alive" in wish
        self.close_connection = self._table.is_closing or not wants_more
        framing = "Connection: close\r\n" if self.close_connection else "Connection: keep-alive\r\n"
        if response.status != 204:
            framing += f"Content-Length: {len(body)}\r\n"
        head = exchange.format_head(response, framing)
        self._table.finish_request(self.connection)
        self.connection.sendall(head if request.method == "HEAD" else head + body)

    def _send_stream(self, request: HttpRequest, response: Response, body: Iterable[bytes]) -> None:
        self.close_connection = True
        self._table.streams.add(self.connection)
        is_chunked = request.version == "1.1"  # so that a client notices if it is cut short
        framing = "Transfer-Encoding: chunked\r\n" if is_chunked else ""
        self._send(exchange.format_head(response, f"Connection: close\r\n{framing}"))
        if request.method == "HEAD":
            return
        self._table.mark_working(self.connection)
        for piece in body:
            if piece:
                self._send(b"%x\r\n%b\r\n" % (len(piece), piece) if is_chunked else piece)
                self._table.mark_working(self.connection)
            elif not self._pause():
                return
        if is_chunked:
            self._send(b"0\r\n\r\n")

    def _pause(self) -> bool:
        """Wait for a moment. Return False at once if the client hangs up or speaks out of turn."""
        self.connection.settimeout(max(STREAM_PAUSE_S, len(self._table.streams) / MAX_POLLS_PER_S))
        try:
            self.connection.recv(BLOCK_BYTES)
            return False
        except TimeoutError:
            return True
        finally:
            self.connection.settimeout(None)

    def _send(self, data: bytes) -> None:
        for start in range(0, len(data), BLOCK_BYTES):
            self._table.mark_waiting(self.connection, CLIENT_TIMEOUT_S)
            self.connection.sendall(data[start : start + BLOCK_BYTES])
