"""One attempt at one node, and what its outcome says about the request and about the node."""

# getaddrinfo() imports this codec lazily, and a fork during that import would deadlock the child.
import encodings.idna  # noqa: F401
import json
import logging
import math
import ssl
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode, urlsplit

import urllib3
from urllib3.exceptions import ConnectTimeoutError, HTTPError

from ..errors import CounterError, MayHaveCounted, NotSafeYet, OutOfBounds, Refused, Unreachable
from ..values import to_text
from .process import ProcessLocal
from .settings import Settings

log = logging.getLogger("counter_client")

STREAM_TIMEOUT_S = 20.0  # an idle event stream carries a comment every 15 s
COOLDOWN_S = 5.0  # how long a failed node is tried last
MAX_IDLE_CONNECTIONS = 128
# Any other type of content, such as HTML, comes from a proxy.
NODE_CONTENT_TYPES = ("application/", "text/csv", "text/event-stream")
# A node that reports one of these is healthy. Its peers are not, or the whole cluster is busy.
CLUSTER_PROBLEMS = {"/problems/keys-full", "/problems/not-arrived", "/problems/peers-late"}


@dataclass
class Key:
    """An idempotency key.

    Attributes:
        text: Requests with the same text count once.
        ttl: How many seconds nodes remember the key, or None for their default.
        first_sent_at: When it was first used, by this host's clock. Nodes refuse the request once
            that is more than `ttl` ago, because they may have counted and forgotten it.
        clock_offset: That of the first attempt that may have counted. Retries use it too, since
            with another Idempotency-Time they could pass for a new request.
    """

    text: str
    ttl: float | None
    first_sent_at: float
    clock_offset: float | None = None

    def to_headers(self, clock_offset: float) -> dict[str, str]:
        """Return the headers for nodes whose clocks are `clock_offset` seconds ahead of ours."""
        headers = {
            "Idempotency-Key": self.text,
            "Idempotency-Time": f"{self.first_sent_at + clock_offset:.3f}",
        }
        if self.ttl is not None:
            headers["Idempotency-TTL"] = str(math.ceil(self.ttl))
        return headers


@dataclass
class Request:
    """What to ask a node.

    Attributes:
        query: Parameters whose value is None are left out.
        name: The counter whose node is tried first.
        is_report: It reads many counters, so an attempt may take longer than the usual timeout.
        is_lenient: It is a batch, whose bad entries are to be skipped and listed.
    """

    method: str
    path: str
    query: dict[str, Any] = field(default_factory=dict)
    name: str = ""
    body: bytes | None = None
    key: Key | None = None
    is_report: bool = False
    is_lenient: bool = False

    @property
    def target(self) -> str:
        """The path and query string."""
        query = {name: to_text(value) for name, value in self.query.items() if value is not None}
        text = urlencode(query, quote_via=quote, errors="surrogateescape")  # as in sys.argv
        return f"{self.path}?{text}" if text else self.path


class Response(NamedTuple):
    """A response, and the `fields` of its body if that is JSON."""

    http: urllib3.BaseHTTPResponse
    fields: Mapping[str, Any]

    @property
    def is_replay(self) -> bool:
        """Whether an earlier request with the same key had already been counted."""
        return "Idempotent-Replayed" in self.http.headers


class Node:
    """One server, with its connections and recent health. Thread-safe."""

    def __init__(self, url: str, settings: Settings) -> None:
        self.url = url
        self._settings = settings
        self._pool = ProcessLocal(self._create_pool)
        self._avoid_until: float | None = None  # monotonic time, or None while it is healthy

    def is_avoided(self) -> bool:
        """Return whether the node has failed recently."""
        avoid_until = self._avoid_until
        return avoid_until is not None and time.monotonic() < avoid_until

    def send(self, request: Request, timeout: float, clock_offset: float = 0.0) -> Response:
        """Make one attempt, or raise a CounterError whose class says whether it counted."""
        if self._avoid_until is not None:  # only this thread finds out whether the node is back
            self._avoid_until = time.monotonic() + COOLDOWN_S
        try:
            response = self._exchange(request, timeout, clock_offset)
            if error := diagnose(request, response):
                raise error
        except (Refused, NotSafeYet):
            self._record_health()
            raise
        except CounterError as error:
            was_cut_short = timeout <= request.query.get("timeout", 0)  # we told it to wait longer
            if error.type in CLUSTER_PROBLEMS:
                self._record_health()
            elif not was_cut_short:
                self._record_failure(error)
            raise
        self._record_health()
        return response

    def close(self) -> None:
        """Drop the pool. urllib3 closes its connections once no request is using it."""
        self._pool.clear()

    def _record_health(self) -> None:
        if self._avoid_until is not None:
            log.info("node recovered: node=%s", self.url)
        self._avoid_until = None

    def _record_failure(self, error: CounterError) -> None:
        if self._avoid_until is None:
            log.warning("node failed: node=%s reason=%s", self.url, error)
        self._avoid_until = time.monotonic() + COOLDOWN_S

    def _exchange(self, request: Request, timeout: float, clock_offset: float) -> Response:
        is_stream = request.path.startswith("/watch/")  # its caller reads the body
        headers = request.key.to_headers(clock_offset) if request.key else {}
        if request.is_lenient:
            headers["Prefer"] = "handling=lenient"
        try:
            http = self._pool.get().urlopen(
                request.method,
                urlsplit(self.url).path + request.target,
                body=request.body,
                headers=self._settings.headers | headers,
                timeout=urllib3.Timeout(total=STREAM_TIMEOUT_S if is_stream else timeout),
                retries=False,
                redirect=False,
                preload_content=not is_stream,
            )
            is_json = "json" in http.headers.get("Content-Type", "")
            return Response(http, json.loads(http.data) if is_json else {})
        except (HTTPError, json.JSONDecodeError) as error:
            self.close()  # if a NAT has dropped this connection, the idle ones are gone too
            cause = error.__cause__ or error.__context__ or error
            # To urllib3, a refused connection and an unknown host are also ConnectTimeoutErrors.
            if isinstance(error, ConnectTimeoutError) or isinstance(cause, ssl.CertificateError):
                raise Unreachable(str(cause)) from error
            raise MayHaveCounted(str(cause)) from error

    def _create_pool(self) -> urllib3.HTTPConnectionPool:
        is_tls = self.url.startswith("https:")
        tls = {"ssl_context": self._settings.tls_context()} if is_tls else {}
        return urllib3.connection_from_url(self.url, maxsize=MAX_IDLE_CONNECTIONS, **tls)


def diagnose(request: Request, response: Response) -> CounterError | None:
    """Return the error that a response stands for, or None if it is a success."""
    http, fields = response.http, response.fields
    status, problem = http.status, fields.get("type", "")
    is_from_node = http.headers.get("Content-Type", "").startswith(NODE_CONTENT_TYPES)
    detail = fields.get("detail") or f"{status} {http.reason}"

    error: CounterError
    if status == 200 and is_from_node:
        return Unreachable("still joining the cluster") if fields.get("joining") else None
    if status == 202 and is_from_node:
        if request.is_lenient:
            return None  # the caller needs the list of rejected rows either way
        confirmed = [f"{name}={fields[name]}" for name in ("acks", "durable") if name in fields]
        error = NotSafeYet(f"counted, but not yet safe: {' '.join(confirmed)}")
    elif status == 408 or (status == 503 and is_from_node):
        error = Unreachable(detail)
    elif problem == "/problems/out-of-bounds":
        error = OutOfBounds(f"{fields.get('name')}: {detail}")
        error.name = fields.get("name", "")
    elif 300 <= status < 500 or status == 507 or problem == "/problems/peers-dead":
        error = Refused(detail)
    else:
        error = MayHaveCounted(detail)

    error.status, error.type, error.detail = status, problem, detail
    error.node_time = fields.get("time")
    if isinstance(error, NotSafeYet | OutOfBounds):
        error.count = fields.get("count", 0)
    retry_after = http.headers.get("Retry-After", "")  # a proxy may send a date instead
    error.retry_after = float(retry_after) if retry_after.isdecimal() else 0.0
    return error
