"""Keep-alive connections to one node.

They come from http.client, because urllib3's own pool would add half again to a call's CPU time.
"""

import contextlib

# getaddrinfo() imports this codec lazily, and a fork during that import would deadlock the child.
import encodings.idna  # noqa: F401
import time
import weakref
from collections import deque
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from ssl import SSLEOFError

from urllib3.util import parse_url, wait_for_read

from ..errors import Unreachable
from .messages import Request
from .settings import Settings

MAX_IDLE_CONNECTIONS = 128
NETWORK_ERRORS = (OSError, HTTPException)


class ConnectionPool:
    """Sends requests to one URL, and keeps the connections for later requests. Thread-safe.

    The idle connections are closed when the pool is garbage collected.

    Raises:
        Unreachable: The URL's host or port is invalid.
    """

    def __init__(self, url: str, settings: Settings) -> None:
        try:
            parts = parse_url(url)
        except ValueError as error:
            raise Unreachable(str(error)) from error

        self._address = parts.netloc or ""
        self._base_path = parts.path or ""
        self._tls_context = settings.create_tls_context() if parts.scheme == "https" else None
        self._idle: deque[HTTPConnection] = deque()  # append() and pop() need no lock.
        weakref.finalize(self, _close_all, self._idle)

    def send(
        self, request: Request, headers: dict[str, str], timeout: float
    ) -> tuple[HTTPResponse, bytes]:
        """Send a request once, and return the response and its body.

        The body of an event stream is left unread, and the caller must close that response.

        Raises:
            Unreachable: No connection could be opened, so nothing was sent.
            OSError, HTTPException: The request may have arrived, but no whole response did.
        """
        ends_at = time.monotonic() + timeout
        connection = self._take_idle() or self._connect(timeout)
        try:
            _set_deadline(connection, ends_at)
            # A server may refuse a large body and hang up. Its response then says why.
            with contextlib.suppress(ConnectionError, SSLEOFError):
                target = self._base_path + request.target
                connection.request(request.method, target, request.body, headers)

            _set_deadline(connection, ends_at)
            response = connection.getresponse()
            if request.is_stream and response.headers.get_content_type() == "text/event-stream":
                if connection.sock:
                    connection.sock.close()  # This takes effect once the response is closed too.
                return response, b""

            with response:
                body = response.read()
        except BaseException:  # This includes KeyboardInterrupt and gevent's Timeout.
            connection.close()
            raise

        self._release(connection)
        return response, body

    def _take_idle(self) -> HTTPConnection | None:
        """Return the most recently used connection that is still open, or None if there is none."""
        while True:
            try:
                connection = self._idle.pop()
            except IndexError:
                return None

            has_server_hung_up = wait_for_read(connection.sock, timeout=0)
            if not has_server_hung_up:
                return connection
            connection.close()

    def _connect(self, timeout: float) -> HTTPConnection:
        if self._tls_context is None:
            connection = HTTPConnection(self._address, timeout=timeout)
        else:
            connection = HTTPSConnection(self._address, timeout=timeout, context=self._tls_context)

        try:
            connection.connect()
        except (OSError, UnicodeError) as error:  # A host name such as a..b cannot be encoded.
            connection.close()
            raise Unreachable(str(error)) from error
        return connection

    def _release(self, connection: HTTPConnection) -> None:
        is_open = connection.sock is not None
        if is_open and len(self._idle) < MAX_IDLE_CONNECTIONS:
            self._idle.append(connection)
        else:
            connection.close()


def _set_deadline(connection: HTTPConnection, ends_at: float) -> None:
    """Limit each wait on a connection to the time that is left now, or raise TimeoutError."""
    time_left = ends_at - time.monotonic()
    if time_left <= 0:
        raise TimeoutError("timed out")
    connection.sock.settimeout(time_left)


def _close_all(connections: deque[HTTPConnection]) -> None:
    while connections:
        connections.pop().close()
