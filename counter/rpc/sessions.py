"""Signed peer messages over requests sessions. The simulation replaces this layer.

Everything here works with requests 2.28 and urllib3 1.26 as well as with current versions.
"""

import contextlib
import logging
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from math import inf
from typing import Any

import requests
import urllib3
from requests.adapters import HTTPAdapter
from urllib3.util.ssl_match_hostname import CertificateError

from counter.addresses import join_address, split_address
from counter.rpc.codec import decode, encode
from counter.rpc.errors import PeerDown, PeerError, PeerRejected
from counter.rpc.messages import HELLO, MAX_MESSAGE_BYTES, Endpoint, Envelope
from counter.rpc.signing import DIGEST_HEADER, SIGNATURE_HEADER, Signer, digest_body
from counter.security.credentials import Certificates

logging.getLogger("urllib3").setLevel(logging.ERROR)  # urllib3 logs every retry as a warning

CONNECT_TIMEOUT_S = 1.0
IDLE_TIMEOUT_S = 60.0
MAX_DETAIL_BYTES = 300  # of an error response, for the log


@dataclass(frozen=True)
class RetryPolicy:
    """How persistently to deliver a request."""

    retry: urllib3.Retry
    timeout_s: float  # maximum silence during one attempt


class PeerSession(requests.Session):
    """A session that neither follows redirects nor reads their unbounded bodies."""

    def get_redirect_target(self, resp: requests.Response) -> None:
        return None


class TlsAdapter(HTTPAdapter):
    """An adapter that verifies a peer's certificate with the node's own TLS context."""

    def __init__(self, retry: urllib3.Retry, context: ssl.SSLContext, server_name: str) -> None:
        self._tls_options: dict[str, Any] = {
            "ssl_context": context,
            "server_hostname": server_name,
            "assert_hostname": server_name,
        }
        super().__init__(max_retries=retry)

    def init_poolmanager(self, *args: Any, **options: Any) -> None:
        options.update(self._tls_options)
        super().init_poolmanager(*args, **options)

    def cert_verify(self, *args: Any, **options: Any) -> None:
        """Leave verification to the TLS context; requests would add the public CAs to it."""


class Traffic:
    """Running totals of peer traffic, for the metrics. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()  # guards _totals
        # Every total is exported from the start, or rate() would miss its first increase.
        self._totals = {
            "messages_sent": 0,
            "messages_failed": 0,
            "messages_refused": 0,
            "sent_bytes": 0,
            "received_bytes": 0,
        }

    def add(self, **amounts: int) -> None:
        """Add to the named totals."""
        with self._lock:
            for name, amount in amounts.items():
                self._totals[name] += amount

    def totals(self) -> dict[str, int]:
        """Return all totals by name."""
        with self._lock:
            return self._totals.copy()


class Transport:
    """Sends messages to other nodes, with a session per address and retry policy. Thread-safe.

    Args:
        signer: Signs requests and verifies responses.
        tls: The node's certificates, or None for plain HTTP.
        port: The port that this node listens on.
        server_name: Returns the name to expect in the certificate of an address.
    """

    def __init__(
        self,
        signer: Signer,
        tls: Certificates | None,
        port: int,
        server_name: Callable[[str], str],
    ) -> None:
        self.traffic = Traffic()
        self._signer = signer
        self._tls = tls
        self._scheme = "https" if tls else "http"
        self._port = port
        self._server_name = server_name
        self._lock = threading.Lock()  # guards the attributes below
        # The sessions that no thread is using, each with the monotonic time of its last use.
        self._idle: dict[tuple[str, RetryPolicy], tuple[PeerSession, float]] = {}
        self._is_closed = False

    def send(
        self, address: str, endpoint: Endpoint[Any, Any], request: Envelope, policy: RetryPolicy
    ) -> Envelope:
        """Deliver a request and return the verified response.

        Raises:
            PeerError: The request failed despite the retries that `policy` allows.
        """
        body = encode(request)
        digest = digest_body(body)
        signature = self._signer.sign(digest, endpoint.path)
        headers = {SIGNATURE_HEADER: signature, DIGEST_HEADER: digest}
        self.traffic.add(messages_sent=1, sent_bytes=len(body))
        try:
            with self._session(address, policy) as session:
                url = f"{self._scheme}://{address}{endpoint.path}"
                response_signature, content = _post(session, url, headers, body, policy.timeout_s)
                self.traffic.add(received_bytes=len(content))
                self._signer.verify(response_signature, digest_body(content), context=signature)
                return decode(content, endpoint.response)
        except (PeerError, OSError, ValueError, urllib3.exceptions.HTTPError) as cause:
            error = _classify(cause)
            # Probes of absent seeds and dead peers are expected to fail, and must not alert.
            if endpoint is not HELLO or isinstance(error, PeerRejected):
                self.traffic.add(messages_failed=1)
            raise error from None

    @contextlib.contextmanager
    def _session(self, address: str, policy: RetryPolicy) -> Iterator[PeerSession]:
        """Lend a session. It is closed after a failure, so a new one sees renewed certificates."""
        key = (address, policy)
        with self._lock:
            session, _ = self._idle.pop(key, (None, None))
        session = session or self._new_session(address, policy.retry)
        is_kept = False
        try:
            yield session
            with self._lock:
                if not self._is_closed and key not in self._idle:
                    self._idle[key] = (session, time.monotonic())
                    is_kept = True
        finally:
            if not is_kept:
                session.close()

    def _new_session(self, address: str, retry: urllib3.Retry) -> PeerSession:
        session = PeerSession()
        if self._tls:
            adapter = TlsAdapter(retry, self._tls.client, self._server_name(address))
            session.mount("https://", adapter)
        else:
            session.mount("http://", HTTPAdapter(max_retries=retry))
        return session

    def disconnect(self, address: str, policy: RetryPolicy) -> None:
        """Close the idle session for an address and policy, so the next request reconnects."""
        with self._lock:
            session, _ = self._idle.pop((address, policy), (None, None))
        if session:
            session.close()

    def sweep(self) -> None:
        """Close unused sessions, such as those to peers that have left. Call this periodically."""
        self._close_sessions(used_before=time.monotonic() - IDLE_TIMEOUT_S)

    def close(self) -> None:
        """Close all sessions. Those that are in use are closed when their request ends."""
        with self._lock:
            self._is_closed = True
        self._close_sessions(used_before=inf)

    def _close_sessions(self, used_before: float) -> None:
        with self._lock:
            keys = [key for key, (_, used_at) in self._idle.items() if used_at < used_before]
            unused = [self._idle.pop(key) for key in keys]
        for session, _ in unused:
            session.close()

    def local_address(self, peer_address: str) -> str:
        """Return this node's address on the route to a peer, or raise PeerError."""
        family = socket.AF_INET6 if peer_address.startswith("[") else socket.AF_INET
        try:
            with socket.socket(family, socket.SOCK_DGRAM) as sock:
                sock.connect(split_address(peer_address))  # selects a route; sends nothing
                return join_address(sock.getsockname()[0], self._port)
        except (OSError, ValueError) as error:
            raise PeerError(f"cannot find this node's address: {error}") from None


def _post(
    session: PeerSession, url: str, headers: dict[str, str], body: bytes, timeout_s: float
) -> tuple[str, bytes]:
    """Send a request, and return the signature and the body of its response."""
    # Session.post() would spend as long on cookies, auth and URL parsing as on sending.
    request = requests.PreparedRequest()
    request.method = "POST"
    request.url = url
    request.prepare_headers(headers)
    request.prepare_body(body, files=None)
    timeout = (CONNECT_TIMEOUT_S, timeout_s)
    with session.send(request, timeout=timeout, stream=True, proxies={}) as response:
        if response.status_code != 200:
            raise _explain_status(response)
        content = response.raw.read(MAX_MESSAGE_BYTES)
        if response.raw.length_remaining:
            raise PeerError("the response is incomplete or too large")
        return response.headers.get(SIGNATURE_HEADER, ""), content


def _explain_status(response: requests.Response) -> PeerError:
    """Return PeerRejected for a configuration mismatch, and PeerError for a transient failure."""
    detail = response.raw.read(MAX_DETAIL_BYTES).decode(errors="replace").strip()
    summary = f"status {response.status_code}: {detail}"
    is_from_node = response.headers.get("content-type") == "application/problem+json"
    if is_from_node and response.status_code in (400, 401, 403, 404, 421):
        return PeerRejected(summary)
    return PeerError(summary)


def _classify(error: BaseException) -> PeerError:
    """Translate an exception according to its root cause."""
    if isinstance(error, PeerError):
        return error
    while cause := error.__cause__ or error.__context__:
        error = cause
    if isinstance(error, ConnectionRefusedError):
        return PeerDown("connection refused")
    is_tls_error = isinstance(error, ssl.SSLError) and error.errno == ssl.SSL_ERROR_SSL
    if is_tls_error or isinstance(error, CertificateError):
        return PeerRejected(str(error))
    return PeerError(str(error))
