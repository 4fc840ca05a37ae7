"""The requests sessions over which a node calls its peers.

Everything here works with requests 2.28 and urllib3 1.26 as well as with current versions.
"""

import contextlib
import logging
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from math import inf
from typing import Any

import requests
from requests.adapters import HTTPAdapter
from urllib3 import Retry

from counter.http.certificates import Certificates

logging.getLogger("urllib3").setLevel(logging.ERROR)  # urllib3 logs every retry as a warning

IDLE_TIMEOUT_S = 60.0


@dataclass(frozen=True)
class Link:
    """How to connect to one peer.

    Attributes:
        url: Such as "http://10.0.0.2:8080".
        tls_context: Verifies the peer's certificate and presents ours; None for plain HTTP.
        server_name: The name to expect in that certificate.
    """

    url: str
    tls_context: ssl.SSLContext | None = None
    server_name: str = ""


@dataclass(frozen=True)
class RetryPolicy:
    """How persistently to deliver a request.

    Attributes:
        open_session: Returns a session for a link, which has the urllib3 Retry to use.
        timeout_s: How long the peer may be silent during one attempt.
    """

    open_session: Callable[[Link], requests.Session]
    timeout_s: float


def retry_once(timeout_s: float) -> RetryPolicy:
    """Return a policy with one immediate retry, for a connection that the peer has just closed."""
    retry = Retry(total=1, allowed_methods={"POST"}, respect_retry_after_header=False)
    return RetryPolicy(lambda link: _open_session(link, retry), timeout_s)


def never_retry(timeout_s: float) -> RetryPolicy:
    """Return a policy with a single attempt."""
    return RetryPolicy(lambda link: _open_session(link, Retry(total=0)), timeout_s)


def _open_session(link: Link, retry: Retry) -> requests.Session:
    session = requests.Session()
    session.mount(link.url, PeerAdapter(link, max_retries=retry))
    return session


class PeerAdapter(HTTPAdapter):
    """An adapter that uses the node's own TLS context, and ignores redirects."""

    def __init__(self, link: Link, max_retries: Retry) -> None:
        self._link = link
        super().__init__(max_retries=max_retries)

    def init_poolmanager(self, *args: Any, **options: Any) -> None:
        """Pass the TLS settings on to urllib3."""
        if self._link.tls_context:
            options["ssl_context"] = self._link.tls_context
            options["server_hostname"] = options["assert_hostname"] = self._link.server_name
        super().init_poolmanager(*args, **options)

    def cert_verify(self, *args: Any, **options: Any) -> None:
        """Leave verification to the TLS context; requests would add the public CAs to it."""

    def build_response(self, *args: Any, **options: Any) -> requests.Response:
        """Hide a redirect, whose unbounded body requests would read even without following it."""
        response = super().build_response(*args, **options)
        response.headers.pop("location", None)
        return response


class SessionPool:
    """Keeps one idle session for each address and retry policy. Thread-safe.

    Args:
        tls: The node's certificates, or None for plain HTTP.
        server_name: Returns the name to expect in the certificate of an address.
    """

    def __init__(self, tls: Certificates | None, server_name: Callable[[str], str]) -> None:
        self._tls = tls
        self._server_name = server_name
        self._lock = threading.Lock()  # guards the attributes below
        # The sessions that no thread is using, each with the monotonic time of its last use.
        self._idle: dict[tuple[str, RetryPolicy], tuple[requests.Session, float]] = {}
        self._is_closed = False

    def base_url(self, address: str) -> str:
        """Return the URL of the node at HOST:PORT, without a trailing slash."""
        return f"https://{address}" if self._tls else f"http://{address}"

    @contextlib.contextmanager
    def lend(self, address: str, policy: RetryPolicy) -> Iterator[requests.Session]:
        """Lend a session. It is closed after a failure, so a new one sees renewed certificates."""
        session = self._take(address, policy) or policy.open_session(self._new_link(address))
        is_kept = False
        try:
            yield session
            with self._lock:
                if not self._is_closed and (address, policy) not in self._idle:
                    self._idle[address, policy] = (session, time.monotonic())
                    is_kept = True
        finally:
            if not is_kept:
                session.close()

    def discard(self, address: str, policy: RetryPolicy) -> None:
        """Close the idle session for an address and policy, if there is one."""
        if session := self._take(address, policy):
            session.close()

    def _take(self, address: str, policy: RetryPolicy) -> requests.Session | None:
        with self._lock:
            session, _ = self._idle.pop((address, policy), (None, None))
        return session

    def _new_link(self, address: str) -> Link:
        if self._tls is None:
            return Link(self.base_url(address))
        return Link(self.base_url(address), self._tls.client, self._server_name(address))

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
