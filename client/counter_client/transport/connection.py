"""urllib3 connections whose timeout is a deadline.

A socket timeout applies to each system call separately and not at all to DNS, so a stalled
resolver or a response that trickles in could block a call indefinitely.
"""

# getaddrinfo() imports the IDNA codec lazily. A fork during that import would deadlock the child.
import encodings.idna  # noqa: F401
import http.client
import io
import socket
import threading
import time
from collections.abc import Sequence
from concurrent import futures
from typing import Any

from urllib3 import HTTPConnectionPool, HTTPSConnectionPool
from urllib3.connection import HTTPConnection, HTTPSConnection

EVENT_STREAM = "text/event-stream"
CSV = "text/csv"
STREAM_TIMEOUT_S = 20.0  # an idle stream carries a comment every 15 s
MIN_TIMEOUT_S = 0.001  # a timeout of 0 would make the socket non-blocking


class ConnectError(Exception):
    """No connection was established, so the request was certainly not sent."""


def time_left(ends_at: float) -> float:
    """Return the seconds until a monotonic deadline, or raise TimeoutError if it passed."""
    remaining = ends_at - time.monotonic()
    if remaining <= 0:
        raise TimeoutError("timed out")
    return remaining


def resolve(host: str, port: int, timeout: float) -> Sequence[tuple[Any, ...]]:
    """Call getaddrinfo() with a timeout. A lookup that times out continues in its own thread."""
    result: futures.Future[Sequence[tuple[Any, ...]]] = futures.Future()

    def look_up() -> None:
        try:
            result.set_result(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM))
        except (OSError, UnicodeError) as error:
            result.set_exception(error)

    try:
        threading.Thread(target=look_up, name="counter-dns", daemon=True).start()
    except RuntimeError:  # the interpreter is shutting down
        look_up()
    try:
        return result.result(timeout)
    except futures.TimeoutError:
        raise TimeoutError(f"timed out resolving {host}") from None


def open_socket(family: int, address: tuple[Any, ...], timeout: float) -> socket.socket:
    """Connect to a resolved address. socket.create_connection() would drop an IPv6 scope id."""
    sock = socket.socket(family, socket.SOCK_STREAM)
    try:
        sock.settimeout(timeout)
        sock.connect(address)
    except OSError:
        sock.close()
        raise
    return sock


class DeadlineReader(io.RawIOBase):
    """Reads from a socket, treating its initial timeout as the total for all reads."""

    def __init__(self, raw: io.RawIOBase, sock: socket.socket) -> None:
        self.is_stream = False  # a stream can have any length, so it times out only when idle
        self._raw = raw
        self._socket = sock
        self._ends_at = time.monotonic() + (sock.gettimeout() or 0)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int | None:
        timeout = STREAM_TIMEOUT_S if self.is_stream else time_left(self._ends_at)
        self._socket.settimeout(timeout)
        return self._raw.readinto(buffer)

    def close(self) -> None:
        self._raw.close()
        super().close()


class DeadlineResponse(http.client.HTTPResponse):
    """A response that must arrive in full within the read timeout."""

    def __init__(self, sock: socket.socket, *args: Any, **kwargs: Any) -> None:
        super().__init__(sock, *args, **kwargs)
        self._reader = DeadlineReader(self.fp.detach(), sock)
        self.fp = io.BufferedReader(self._reader)

    def begin(self) -> None:
        super().begin()
        self._reader.is_stream = self.headers.get_content_type() in (EVENT_STREAM, CSV)


class Connection(HTTPConnection):
    """Connects within `timeout`, allowing `connect_timeout` for each of the host's IPs."""

    response_class = DeadlineResponse

    def __init__(self, *args: Any, connect_timeout: float, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._connect_timeout = connect_timeout

    def connect(self) -> None:
        try:
            super().connect()
        except (OSError, ValueError) as error:
            raise ConnectError(error) from error

    def _new_conn(self) -> socket.socket:
        assert isinstance(self.timeout, int | float)
        ends_at = time.monotonic() + self.timeout
        failure = OSError(f"{self.host} has no address")
        for family, *_, address in resolve(self._dns_host, self.port, self.timeout):
            timeout = min(self._connect_timeout, time_left(ends_at))
            try:
                sock = open_socket(family, address, timeout)
            except OSError as error:
                failure = error
                continue
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            # The TLS handshake gets the remaining time.
            sock.settimeout(max(ends_at - time.monotonic(), MIN_TIMEOUT_S))
            return sock
        raise failure


class TlsConnection(Connection, HTTPSConnection):
    """A `Connection` over TLS."""


class Pool(HTTPConnectionPool):
    """A pool of `Connection` objects."""

    ConnectionCls = Connection


class TlsPool(HTTPSConnectionPool):
    """A pool of `TlsConnection` objects."""

    ConnectionCls = TlsConnection
