"""A threaded HTTP server.

Each connection has its own thread.  The thread reads a request, calls the handler, sends
the response and reads the next request.  A handler may therefore block: it keeps only its
own client waiting.
"""

import contextlib
import logging
import socket
import ssl
import struct
import threading
import time
from collections.abc import Callable, Iterator
from http.server import ThreadingHTTPServer
from socketserver import BaseRequestHandler, TCPServer
from typing import Any

from counter.http.http1 import HttpError, Request, format_error, overloaded
from counter.http.reader import RECEIVE_SIZE, RequestReader
from counter.runtime.tls import Certificates

log = logging.getLogger("counter.http")

IDLE_TIMEOUT_S = 620  # load balancers close idle connections after 600 s, and should be first
SEND_TIMEOUT_S = 30
HANDSHAKE_TIMEOUT_S = 10.0
LINGER_S = 1.0
EXTRA_CONNECTIONS = 64  # for important requests when all other connections are taken
ACCEPT_THREADS = 4
ACCEPT_PAUSE_S = 0.05  # after an error

# Either a whole response, or its pieces, which are sent as soon as they are available.  The
# first piece is the head.  The handler should yield an empty piece from time to time: the
# server then checks whether the client is still there.
Response = bytes | Iterator[bytes]

# Takes the largest size of the body in bytes.  Returns the body, or raises HttpError.
ReadBody = Callable[[int], bytes]

# Takes a request without its body.  The handler first checks the request, and then reads the
# body.  If it does not read the body, the connection ends after the response.
Handler = Callable[[Request, ReadBody], Response]


class Server(ThreadingHTTPServer):
    """Accept connections and answer their requests.

    If all `max_connections` are taken, the server closes the connection that has been idle for
    the longest time.  If none is idle, it accepts some extra connections, for one request
    each.  The handler decides which of these requests are important enough.

    Raises OSError if the address is not available.
    """

    request_queue_size = 1024  # the default of 5 resets connections under load
    allow_reuse_port = False  # some versions of Python let two servers share one port

    def __init__(
        self,
        host: str,
        port: int,
        max_connections: int,
        tls: Certificates | None,
    ) -> None:
        self.tls = tls
        self.handler: Handler
        self.is_stopping = False
        self._max_connections = max_connections
        self._closed = threading.Condition()  # guards the set; notified when a connection ends
        self.connections: set[Connection] = set()

        found = socket.getaddrinfo(
            host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )
        self.address_family, _, _, _, resolved = min(found)  # IPv4 comes first
        super().__init__((str(resolved[0]), port), Connection)
        self.host = str(self.server_address[0])
        self.port = int(self.server_address[1])

    def server_bind(self) -> None:
        TCPServer.server_bind(self)  # HTTPServer would look up the name of this host in DNS

    def start(self, handler: Handler) -> None:
        """Start to accept connections.

        The handler returns the response to a request, or raises HttpError.  Many threads call
        it at the same time.
        """
        self.handler = handler
        # Under load, a thread that accepts connections competes with all threads that serve
        # them.  A single one would get too little processor time.
        for number in range(ACCEPT_THREADS):
            name = f"accept-{number}"
            threading.Thread(target=self._accept_connections, name=name, daemon=True).start()

    def _accept_connections(self) -> None:
        while not self.is_stopping:
            try:
                connection, address = self.get_request()
                self.process_request(connection, address)  # starts its thread
            except OSError:  # no file descriptor is left, or stop() has closed the socket
                time.sleep(ACCEPT_PAUSE_S)
            except RuntimeError:  # no thread can be started
                self.shutdown_request(connection)
                time.sleep(ACCEPT_PAUSE_S)

    def handle_error(self, request: object, client_address: Any) -> None:
        log.exception("serving a connection failed: client=%s", client_address[0])

    def register(self, connection: "Connection") -> bool:
        """Add a new connection.  Returns False if there is no room for it."""
        with self._closed:
            if len(self.connections) >= self._max_connections:
                idle = [other for other in self.connections if other.is_idle()]
                if idle:
                    longest_idle = min(idle, key=lambda other: other.reader.idle_since)
                    longest_idle.reader.stop()
                    self.connections.remove(longest_idle)
                connection.is_extra = len(self.connections) >= self._max_connections
            if len(self.connections) >= self._max_connections + EXTRA_CONNECTIONS:
                return False
            self.connections.add(connection)
            if self.is_stopping:
                connection.reader.stop()
        return True

    def unregister(self, connection: "Connection") -> None:
        with self._closed:
            self.connections.discard(connection)
            self._closed.notify_all()

    def stop(self, timeout_s: float) -> bool:
        """Stop accepting connections and finish the current requests.

        Returns False if some requests are still running after `timeout_s`.
        """
        self.is_stopping = True
        with contextlib.suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)  # wakes the threads that accept connections
        self.server_close()
        with self._closed:
            for connection in self.connections:
                connection.reader.stop()
            return self._closed.wait_for(lambda: not self.connections, timeout_s)


class Connection(BaseRequestHandler):
    """Serve the requests of one connection, one after the other."""

    server: Server

    def setup(self) -> None:
        self._socket: socket.socket = self.request  # replaced by an SSLSocket if there is TLS
        self._has_certificate = False
        self.is_extra = False
        self._is_stream = False  # the response has no end
        self.reader = RequestReader(self._socket)

    def is_idle(self) -> bool:
        """Return whether no request has begun, or a stream has lost its client.

        Other requests keep their connection when the client leaves, because their threads may
        still wait for a long time.
        """
        return self.reader.is_idle or (self._is_stream and self.reader.is_disconnected())

    def handle(self) -> None:
        # An OSError means that the client has disconnected or that a timeout has expired.
        with contextlib.suppress(OSError):
            self._set_socket_options()
            if self.server.register(self):
                if self.server.tls is not None:
                    self._start_tls(self.server.tls.server)
                while self._serve_request():
                    pass
            elif self.server.tls is None:  # a TLS client could not read the answer
                self._send_last(format_error(overloaded()))

    def finish(self) -> None:
        self.server.unregister(self)  # first, because other threads use registered connections
        self._socket.close()

    def _set_socket_options(self) -> None:
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # The kernel enforces these timeouts.  socket.settimeout() would cost a system call
        # for every recv() and send().
        receive_timeout = struct.pack("ll", IDLE_TIMEOUT_S, 0)
        send_timeout = struct.pack("ll", SEND_TIMEOUT_S, 0)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, receive_timeout)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, send_timeout)

    def _start_tls(self, context: ssl.SSLContext) -> None:
        first_byte = self._socket.recv(1, socket.MSG_PEEK)
        if first_byte != b"\x16":
            error = HttpError(400, "this port speaks TLS, not plain HTTP: use https://")
            self._send_last(format_error(error))
            raise ConnectionError("no TLS handshake")
        tls_socket = context.wrap_socket(
            self._socket, server_side=True, do_handshake_on_connect=False
        )
        self._socket = tls_socket
        self.reader = RequestReader(tls_socket)  # now, so that stop() can end the handshake
        tls_socket.settimeout(HANDSHAKE_TIMEOUT_S)
        try:
            tls_socket.do_handshake()
        except ssl.SSLError as error:
            client, *_ = self.client_address
            log.warning("TLS handshake failed: client=%s reason=%s", client, error.reason)
            raise
        tls_socket.settimeout(IDLE_TIMEOUT_S)  # OpenSSL ignores the timeouts of the kernel
        self._has_certificate = tls_socket.getpeercert(binary_form=True) is not None

    # Answering requests.

    def _serve_request(self) -> bool:
        """Read a request and answer it.  Returns whether another one may follow."""
        try:
            request = self.reader.read_head()
        except HttpError as error:
            self._send_last(format_error(error))
            return False
        if request is None:
            return False
        if self._has_certificate:
            request = request._replace(has_certificate=True)
        if self.is_extra:
            request = request._replace(is_extra=True, keep_alive=False)

        response = self._respond(request)
        if not isinstance(response, bytes):
            self._send_pieces(response, only_head=request.method == "HEAD")
            return False
        if request.method == "HEAD":
            end_of_head = response.index(b"\r\n\r\n") + 4
            response = response[:end_of_head]
        if self.reader.has_body or not request.keep_alive or self.server.is_stopping:
            self._send_last(response)
            return False
        self._socket.sendall(response)
        return True

    def _respond(self, request: Request) -> Response:
        try:
            return self.server.handler(request, self.reader.read_body)
        except HttpError as error:
            return format_error(error)
        except Exception:  # a bug in the handler must not end the connection
            log.exception("request failed: %s %s", request.method, request.path)
            return format_error(HttpError(500, "internal error; see the log of this node"))

    def _send_pieces(self, pieces: Iterator[bytes], only_head: bool) -> None:
        self._is_stream = True
        for piece in pieces:
            if piece:
                self._socket.sendall(piece)
            if only_head or (not piece and self.reader.is_disconnected()):
                return

    def _send_last(self, response: bytes) -> None:
        """Send a response and end the connection."""
        # This header tells the client that the connection ends.
        response = response.replace(b"\r\n", b"\r\nConnection: close\r\n", 1)
        self._socket.sendall(response)
        # Closing the connection while the client is still sending would reset it, and the
        # client might never see the response (RFC 9112 section 9.6).  So wait a moment.
        self._socket.shutdown(socket.SHUT_WR)
        self._socket.settimeout(LINGER_S)
        deadline = time.monotonic() + LINGER_S
        while time.monotonic() < deadline and self._socket.recv(RECEIVE_SIZE):
            pass
