"""HTTP/1.1 on one connection (RFC 9112). connections.py has the deadlines and the limits.

BaseHTTPRequestHandler is not used. It parses headers as if they were email, which takes longer
than the rest of an increment, and accepts what a proxy in front would read differently.
"""

import contextlib
import math
import re
import socket
import threading
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache
from http import HTTPStatus
from socketserver import StreamRequestHandler
from typing import Any

from counter.http.connections import CLIENT_TIMEOUT_S, FULL, LINGER_S, ConnectionTable
from counter.http.exchange import HttpRequest, Problem, Response

MAX_LINE_BYTES = 8 * 1024
MAX_HEAD_BYTES = 32 * 1024
MAX_BODY_BYTES = 64 * 1024  # from a client; a peer's body is a stream, with a limit on its lines
MAX_CHUNK_LINE_BYTES = 256
BLOCK_BYTES = 64 * 1024
STREAM_PAUSE_S = 0.1

PEER_PREFIX = "/internal/"
PROBES = {"/healthz", "/readyz", "/metrics"}  # like peers, these may use the reserved connections
TLS_HANDSHAKE = b"\x16"  # its first byte

TOKEN = r"[!#$%&'*+.^_`|~0-9A-Za-z-]+"
REQUEST_LINE = re.compile(rf"({TOKEN}) ([!-~\x80-\xff]+) HTTP/(1\.[01])\r\n")
HEADER_LINE = re.compile(rf"({TOKEN}):([\t -~\x80-\xff]*)\r\n")
CONTENT_LENGTH = re.compile("[0-9]{1,18}")
CHUNK_EXTENSION = rf';{TOKEN}(?:=(?:{TOKEN}|"(?:[ !#-\[\]-~]|\\[ -~])*"))?'
CHUNK_LINE = re.compile(rf"([0-9A-Fa-f]{{1,8}})(?:{CHUNK_EXTENSION})*\r\n".encode())
STATUS_LINES = {status.value: f"HTTP/1.1 {status.value} {status.phrase}" for status in HTTPStatus}


def _format_head(response: Response, framing: str) -> bytes:
    head = f"{STATUS_LINES[response.status]}\r\nContent-Type: {response.content_type}\r\n{framing}"
    for name, value in response.headers.items():
        head += f"{name}: {value}\r\n"
    return f"{head}Cache-Control: no-store\r\n\r\n".encode("latin-1")


def _format_refusal(problem: Problem) -> bytes:
    """Return the whole of a response after which the connection is closed."""
    response = problem.to_response()
    assert isinstance(response.body, bytes)
    framing = f"Connection: close\r\nContent-Length: {len(response.body)}\r\n"
    return _format_head(response, framing) + response.body


def refuse(connection: socket.socket) -> None:
    """Tell a new connection that there is no room, if that takes no waiting, and close it."""
    with connection, contextlib.suppress(OSError):
        connection.setblocking(False)
        connection.send(_format_refusal(Problem(*FULL)))
        connection.recv(BLOCK_BYTES)  # closing with unread input would lose the response


@dataclass(frozen=True)
class Application:
    """What a connection passes its requests to.

    Attributes:
        handle: Returns the response to a client's complete request.
        handle_peer: Reads a peer's body to its end and returns the response, or raises Problem.
    """

    handle: Callable[[HttpRequest], Response]
    handle_peer: Callable[[HttpRequest, Iterator[bytes]], Response]


class Connection(StreamRequestHandler):
    """Serves the requests on one connection, in its own thread."""

    disable_nagle_algorithm = True

    def __init__(self, application: Application, table: ConnectionTable, *arguments: Any) -> None:
        self._application = application
        self._table = table
        self._bytes_since_deadline = 0
        super().__init__(*arguments)  # this calls handle()

    def handle(self) -> None:
        """Serve requests until either side closes the connection."""
        threading.current_thread().name = f"http-{self.client_address[1]}"
        with contextlib.suppress(OSError, EOFError):
            try:
                while self._serve_request():
                    self._table.finish_request(self.connection)
            except Problem as problem:
                self._send(_format_refusal(problem))
                self._linger()

    def _serve_request(self) -> bool:
        """Read a request and respond to it. Return whether another may follow."""
        request = self._read_head()
        if request.target.startswith(PEER_PREFIX):
            response = self._application.handle_peer(request, self._read_body(request, math.inf))
        else:
            if _parse_body_length(request.headers) != 0:
                request.body = b"".join(self._read_body(request, MAX_BODY_BYTES))
            self._table.work(self.connection, is_for_client=request.target not in PROBES)
            response = self._application.handle(request)
        if isinstance(response.body, bytes):
            return self._send_whole(request, response, response.body)
        self._send_stream(request, response, response.body)
        return False

    def _linger(self) -> None:
        """Discard input for a moment. Closing with unread input could lose the response."""
        self.connection.shutdown(socket.SHUT_WR)
        self._table.wait(self.connection, LINGER_S)
        while self.connection.recv(BLOCK_BYTES):
            pass

    # Reading. These raise Problem for a bad request, and EOFError or OSError if the client is gone.

    def _read_head(self) -> HttpRequest:
        arrived = self.rfile.peek(1)  # type: ignore[attr-defined]
        if arrived.startswith(TLS_HANDSHAKE):
            raise Problem(400, "this port speaks HTTP, not HTTPS")
        if b"\r\n\r\n" not in arrived:
            self._table.wait(self.connection, CLIENT_TIMEOUT_S)  # for the rest of the head
        line = self._read_line(MAX_LINE_BYTES, 414)
        if line == b"\r\n":  # some clients send one after a body
            line = self._read_line(MAX_LINE_BYTES, 414)
        method, target, version = _parse_request_line(line)
        return HttpRequest(method, target, version, self._read_headers())

    def _read_line(self, limit: int, status: int) -> bytes:
        line = self.rfile.readline(limit + 1)
        if len(line) > limit:
            raise Problem(status, "the request line or the headers are too long")
        if line[-1:] != b"\n":
            raise EOFError
        return line

    def _read_headers(self) -> dict[str, str]:
        headers: dict[str, str] = {}
        room = MAX_HEAD_BYTES
        while (line := self._read_line(room, 431)) != b"\r\n":
            room -= len(line)
            name, value = _parse_header(line)
            # Joining repeats makes those that may not be repeated invalid.
            headers[name] = f"{headers[name]}, {value}" if name in headers else value
        return headers

    def _read_body(self, request: HttpRequest, limit: float) -> Iterator[bytes]:
        """Yield the body in blocks. After the last one, the connection counts as working."""
        length = _parse_body_length(request.headers)
        _check_size(length or 0, limit)
        self._table.wait(self.connection, CLIENT_TIMEOUT_S)
        if length != 0 and request.headers.get("expect", "").lower() == "100-continue":
            self.connection.sendall(b"HTTP/1.1 100 Continue\r\n\r\n")
        if length is None:
            yield from self._read_chunks(limit)
        elif length > 0:
            yield from self._read_blocks(length)
        self._table.work(self.connection)

    def _read_chunks(self, limit: float) -> Iterator[bytes]:
        total = 0
        while match := CHUNK_LINE.fullmatch(self._read_line(MAX_CHUNK_LINE_BYTES, 400)):
            size = int(match[1], 16)
            if size == 0:
                self._read_headers()  # the trailers
                return
            total += size
            _check_size(total, limit)
            yield from self._read_blocks(size)
            if self.rfile.read(2) != b"\r\n":
                break
        raise Problem(400, "malformed chunk")

    def _read_blocks(self, size: int) -> Iterator[bytes]:
        while size > 0:
            block = self.rfile.read(min(size, BLOCK_BYTES))
            if not block:
                raise EOFError
            size -= len(block)
            self._bytes_since_deadline += len(block)
            if self._bytes_since_deadline >= BLOCK_BYTES:  # a trickle of chunks earns no time
                self._bytes_since_deadline = 0
                self._table.wait(self.connection, CLIENT_TIMEOUT_S)
            yield block

    # Writing

    def _send_whole(self, request: HttpRequest, response: Response, body: bytes) -> bool:
        """Send a response, in one packet if it fits. Return whether the connection is kept."""
        wish = request.headers.get("connection", "").lower()
        wants_more = "close" not in wish if request.version == "1.1" else "keep-alive" in wish
        is_kept = wants_more and not self._table.is_closing
        framing = "Connection: keep-alive\r\n" if is_kept else "Connection: close\r\n"
        if response.status != 204:
            framing += f"Content-Length: {len(body)}\r\n"
        self._send(_format_head(response, framing) + (b"" if request.method == "HEAD" else body))
        return is_kept

    def _send_stream(self, request: HttpRequest, response: Response, body: Iterable[bytes]) -> None:
        self._table.streams.add(self.connection)
        is_chunked = request.version == "1.1"  # so that a client notices if it is cut short
        framing = "Transfer-Encoding: chunked\r\n" if is_chunked else ""
        self._send(_format_head(response, f"Connection: close\r\n{framing}"))
        if request.method == "HEAD":
            return
        self._table.work(self.connection)
        for piece in body:
            if piece:
                self._send(b"%x\r\n%b\r\n" % (len(piece), piece) if is_chunked else piece)
                self._table.work(self.connection)
            elif not self._pause():
                return
        if is_chunked:
            self._send(b"0\r\n\r\n")

    def _pause(self) -> bool:
        """Wait for a moment. Return False at once if the client hangs up or speaks out of turn."""
        self.connection.settimeout(STREAM_PAUSE_S)
        try:
            self.connection.recv(BLOCK_BYTES)
            return False
        except TimeoutError:
            return True
        finally:
            self.connection.settimeout(None)

    def _send(self, data: bytes) -> None:
        for start in range(0, len(data), BLOCK_BYTES):
            self._table.wait(self.connection, CLIENT_TIMEOUT_S)
            self.connection.sendall(data[start : start + BLOCK_BYTES])


@lru_cache(maxsize=256)  # clients repeat most of their lines in every request
def _parse_request_line(line: bytes) -> tuple[str, str, str]:
    if not (match := REQUEST_LINE.fullmatch(line.decode("latin-1"))):
        raise Problem(400, "expected a request line, such as GET /count HTTP/1.1")
    return match[1], match[2], match[3]


@lru_cache(maxsize=256)
def _parse_header(line: bytes) -> tuple[str, str]:
    if not (match := HEADER_LINE.fullmatch(line.decode("latin-1"))):
        raise Problem(400, "malformed header")
    return match[1].lower(), match[2].strip(" \t")


def _parse_body_length(headers: dict[str, str]) -> int | None:
    """Return the length of a body, or None if it is chunked. Raises Problem if that is unclear."""
    length, encoding = headers.get("content-length"), headers.get("transfer-encoding")
    if encoding is None and length is None:
        return 0
    if encoding is None and length and CONTENT_LENGTH.fullmatch(length):
        return int(length)
    if length is None and encoding and encoding.lower() == "chunked":
        return None
    raise Problem(400, "expected either a Content-Length or Transfer-Encoding: chunked")


def _check_size(size: int, limit: float) -> None:
    if size > limit:
        raise Problem(413, f"a body may have at most {limit} bytes")
