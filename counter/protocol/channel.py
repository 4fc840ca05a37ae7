"""A keep-alive HTTP connection to a peer, built on a requests session and urllib3 Retry.

Socket timeouts restart with every byte received, so on their own they cannot stop a peer from
occupying a worker indefinitely. A channel can therefore be aborted from another thread.

Everything here works with requests 2.28 and urllib3 1.26 as well as with current versions.
"""

import contextlib
import logging
import random
import socket
import ssl
import threading
from collections.abc import Mapping
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

import requests
import urllib3
from requests.adapters import HTTPAdapter
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.exceptions import HTTPError

from counter.protocol.errors import PeerDown, PeerError, PeerRejected
from counter.protocol.messages import MAX_MESSAGE_BYTES

logging.getLogger("urllib3").setLevel(logging.ERROR)  # urllib3 logs every retry as a warning

CONNECT_TIMEOUT_S = 1.0
# Heartbeats are mostly headers, so leave out the ones that peers do not read.
OMITTED_HEADERS = dict.fromkeys(("User-Agent", "Accept-Encoding"), urllib3.util.SKIP_HEADER)

# The channel that the current thread is sending on. urllib3 creates the connections and copies
# the Retry objects itself, so the channel cannot be passed to them as an argument.
_sending: ContextVar["Channel"] = ContextVar("sending")


class BackoffRetry(urllib3.Retry):
    """A Retry that also waits before the first retry, and stops when its channel is aborted.

    The delay starts at `backoff_factor` seconds and doubles up to `max_delay_s`. Jitter then
    shortens it by up to 25%. urllib3 1.26 has no options for the maximum or the jitter.
    """

    def __init__(self, *, max_delay_s: float = 0.0, **options: Any) -> None:
        super().__init__(**options)
        self.max_delay_s = max_delay_s

    def new(self, **options: Any) -> "BackoffRetry":
        return super().new(max_delay_s=self.max_delay_s, **options)

    def get_backoff_time(self) -> float:
        delay_s = self.backoff_factor * 2.0 ** (len(self.history) - 1)
        return min(delay_s, self.max_delay_s) * random.uniform(0.75, 1.0)

    def sleep(self, response: object = None) -> None:
        # Unlike the base class, this ignores Retry-After, which could block a worker for hours.
        _sending.get().pause(self.get_backoff_time())


@dataclass(frozen=True)
class RetryPolicy:
    """How persistently to deliver a request."""

    retry: BackoffRetry
    read_timeout_s: float  # maximum silence during one attempt
    deadline_s: float  # the time limit for all attempts together


@dataclass(frozen=True)
class HttpResponse:
    """A complete response. Header names are case-insensitive."""

    status: int
    headers: Mapping[str, str]
    body: bytes


class Channel:
    """A connection to one address. One thread at a time may post; any thread may abort.

    Args:
        address: HOST:PORT.
        tls: The client context, or None for plain HTTP.
        server_name: The name that the peer's certificate must be valid for.
    """

    def __init__(self, address: str, tls: ssl.SSLContext | None, server_name: str) -> None:
        self.address = address
        self._url = f"{'https' if tls else 'http'}://{address}"
        self._adapter = PeerAdapter(tls, server_name)
        self._session = PeerSession()
        self._session.mount(self._url, self._adapter)
        self._aborted = threading.Event()
        self._socket: socket.socket | None = None

    def post(
        self, path: str, body: bytes, headers: dict[str, str], policy: RetryPolicy
    ) -> HttpResponse:
        """Send a request, retrying as the policy allows, and read the response.

        Raises:
            PeerDown: The last attempt was refused.
            PeerRejected: The TLS handshake failed.
            PeerError: Any other failure, including an abort.
        """
        _sending.set(self)
        self._adapter.max_retries = policy.retry
        # Session.post() would spend as long on cookies, auth and URL parsing as on sending.
        request = requests.PreparedRequest()
        request.method = "POST"
        request.url = self._url + path
        request.prepare_headers(headers | OMITTED_HEADERS)
        request.prepare_body(body, files=None)
        timeout = (CONNECT_TIMEOUT_S, policy.read_timeout_s)
        try:
            with self._session.send(request, timeout=timeout, stream=True, proxies={}) as reply:
                content = reply.raw.read(MAX_MESSAGE_BYTES)
                if reply.raw.length_remaining:
                    raise PeerError("the response is incomplete or too large")
                return HttpResponse(reply.status_code, reply.headers, content)
        except (OSError, HTTPError) as error:
            raise _classify(error) from error

    def attach(self, sock: socket.socket) -> None:
        """Remember a newly connected socket so that abort() can interrupt it."""
        self._socket = sock
        if self._aborted.is_set():  # abort() was called while connecting
            raise PeerError("the request was aborted")

    def pause(self, seconds: float) -> None:
        """Sleep, but raise PeerError as soon as the channel is aborted."""
        if self._aborted.wait(seconds):
            raise PeerError("the request was aborted")

    def abort(self) -> None:
        """Make the current request fail now. The channel cannot be used afterwards."""
        self._aborted.set()
        if self._socket is not None:
            with contextlib.suppress(OSError):  # already closed
                # SSLSocket.shutdown() is unsafe while another thread is reading.
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the connection."""
        self._session.close()
        if self._socket is not None:
            self._socket.close()  # urllib3 2 leaves this to the garbage collector


def _classify(error: BaseException) -> PeerError:
    """Translate an exception from requests according to its root cause."""
    while cause := error.__cause__ or error.__context__:
        error = cause
    if isinstance(error, ConnectionRefusedError):
        return PeerDown("connection refused")
    if isinstance(error, ssl.SSLError) and error.errno == ssl.SSL_ERROR_SSL:
        return PeerRejected(str(error))
    return PeerError(str(error))


class PeerSession(requests.Session):
    """A session that neither follows redirects nor reads their unbounded bodies."""

    def get_redirect_target(self, resp: requests.Response) -> None:
        return None


class PeerAdapter(HTTPAdapter):
    """A transport adapter that uses the node's TLS context and abortable connections."""

    def __init__(self, tls: ssl.SSLContext | None, server_name: str) -> None:
        self._tls_options = {"ssl_context": tls, "server_hostname": server_name} if tls else {}
        super().__init__(pool_connections=1, pool_maxsize=1)

    def init_poolmanager(self, *args: Any, **options: Any) -> None:
        options.update(self._tls_options)
        super().init_poolmanager(*args, **options)
        self.poolmanager.pool_classes_by_scheme = {"http": _Pool, "https": _TlsPool}

    def cert_verify(self, *args: Any, **options: Any) -> None:
        """Leave verification to the TLS context; requests would add the public CAs to it."""


class _Connection(HTTPConnection):
    def connect(self) -> None:
        super().connect()
        _sending.get().attach(self.sock)


class _TlsConnection(_Connection, HTTPSConnection):
    pass


class _Pool(urllib3.HTTPConnectionPool):
    ConnectionCls = _Connection


class _TlsPool(urllib3.HTTPSConnectionPool):
    ConnectionCls = _TlsConnection
