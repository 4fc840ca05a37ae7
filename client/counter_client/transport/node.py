"""Sends one request to one node and classifies the outcome."""

import enum
import json
import logging
import math
import shlex
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote, urlencode, urlsplit

import urllib3
from urllib3.exceptions import ClosedPoolError, HTTPError, ProtocolError, ReadTimeoutError

from ..results import Count
from .connection import CSV, EVENT_STREAM, ConnectError, Pool, TlsPool
from .process import ProcessLocal
from .sessions import SessionPool
from .settings import HEADER_VALUE, ConnectionOptions

log = logging.getLogger("counter_client")

COOLDOWN_S = 5.0  # after a failure, a node is tried last for this long
SERVER_WAIT_MARGIN = 1.5  # a node that is asked to wait N seconds may take 1.5 N to respond
MAX_IDLE_CONNECTIONS = 128
EVENT_PREFIX = b"data: "
STILL_JOINING = "still joining, so counts may be missing"


@dataclass(frozen=True)
class Request:
    """A request that any node can serve.

    Attributes:
        query: Parameters whose value is None are omitted.
        key: The idempotency key, or "" for none.
        key_ttl: The key's lifetime in seconds, or None for the node's default.
        affinity: Requests with the same non-empty affinity prefer the same node.
        best_effort: Accept a response with too few acks once every node has been tried.
        is_report: The request covers many counters. It may take longer than others.
    """

    method: str
    path: str
    query: Mapping[str, Any] = field(default_factory=dict)
    body: bytes | None = None
    key: str = ""
    key_ttl: float | None = None
    affinity: str = ""
    best_effort: bool = False
    is_report: bool = False

    def __post_init__(self) -> None:
        if not HEADER_VALUE.fullmatch(self.key):
            raise ValueError(f"a key must consist of visible ASCII characters: {self.key!r}")

    @property
    def headers(self) -> dict[str, str]:
        """The headers that carry the idempotency key."""
        headers = {"Idempotency-Key": self.key} if self.key else {}
        if self.key_ttl is not None:
            headers["Idempotency-TTL"] = str(math.ceil(self.key_ttl))
        return headers

    @property
    def target(self) -> str:
        """The path and query string."""
        query = {name: value for name, value in self.query.items() if value is not None}
        return f"{self.path}?{urlencode(query, quote_via=quote)}" if query else self.path


class Outcome(enum.Enum):
    """What an attempt says about whether the request was applied."""

    OK = enum.auto()
    NOT_SAFE = enum.auto()  # applied, but `acks` or `durable` timed out
    REJECTED = enum.auto()  # not applied, and other nodes would reject it too
    UNAVAILABLE = enum.auto()  # not applied, but another node may accept it
    NOT_SENT = enum.auto()  # not applied, because no connection was established
    UNKNOWN = enum.auto()  # possibly applied; the response was lost or is inconclusive


def classify(status: int, content_type: str, problem: str | None) -> Outcome:
    """Interpret a response, which may be a proxy's error page rather than a node's."""
    # A node sends JSON, CSV or Prometheus metrics, whereas a proxy's pages are HTML or plain text.
    from_node = content_type.startswith(("application/", CSV, "text/plain; version="))
    if status == 200 and from_node:
        return Outcome.OK
    if status == 202 and from_node:
        return Outcome.NOT_SAFE
    if status == 408 or (status == 503 and content_type == "application/problem+json"):
        return Outcome.UNAVAILABLE
    if 300 <= status < 500 or status == 507 or problem == "/problems/peers-dead":
        return Outcome.REJECTED
    return Outcome.UNKNOWN


@dataclass(frozen=True)
class Response:
    """A node's response, or the reason why there was none."""

    node: "Node"
    outcome: Outcome
    detail: str = ""
    status: int = 0
    body: bytes = b""
    json: Mapping[str, Any] = field(default_factory=dict)
    retry_after: float = 0.0
    replayed: bool = False
    stream: urllib3.BaseHTTPResponse | None = None  # an event stream, after the event in `json`

    @property
    def problem(self) -> str:
        """The RFC 9457 problem type, or "about:blank" if the response has none."""
        return str(self.json.get("type", "about:blank"))

    def count(self, value: int | None = None) -> Count:
        """Return `value`, or else the count in the response, with the details of the write."""
        count = Count(self.json.get("count", 0) if value is None else value)
        count.id = self.json.get("id", "")
        count.acks = self.json.get("acks", 1)
        count.durable = self.json.get("durable", False)
        count.replayed = self.replayed
        count.node = self.node.url
        return count

    def counts(self) -> dict[str, Count]:
        """Return the annotated values in the response to a batch, by counter name."""
        return {name: self.count(value) for name, value in self.json["counts"].items()}


class Node:
    """One server, with its connections, sessions and recent health. Thread-safe.

    A discovered node has a `node_id`, which is sent with every request. A process that takes
    over the address, possibly for a different cluster, has another id and rejects the requests.
    """

    def __init__(self, url: str, options: ConnectionOptions, node_id: str = "") -> None:
        self.url = url
        self.id = node_id
        self.sessions = ProcessLocal(SessionPool)
        self._options = options
        self._location = urlsplit(url)
        self._pool = ProcessLocal(self._create_pool)
        self._failed_at: float | None = None  # monotonic time; None while the node is healthy
        self._headers = {"Counter-Node": node_id} if node_id else {}
        if options.token:
            self._headers["Authorization"] = f"Bearer {options.token}"

    @property
    def failed_recently(self) -> bool:
        """Whether other nodes should be tried first."""
        failed_at = self._failed_at  # read once, since another thread may clear it
        return failed_at is not None and time.monotonic() < failed_at + COOLDOWN_S

    def close(self) -> None:
        """Close all idle connections. The next request opens a new one."""
        if pool := self._pool.pop():
            pool.close()

    def send(self, request: Request, timeout: float) -> Response:
        """Make one attempt and update the node's health. Failures are returned, not raised."""
        if self._failed_at is not None:
            # Restart the cooldown, so that only this thread tests whether the node is back.
            self._failed_at = time.monotonic()
        response = self.probe(request, timeout)
        # A timeout is not the node's failure if the request asked it to wait for about as long.
        server_wait_s = request.query.get("timeout", 0)
        had_time_to_respond = timeout > SERVER_WAIT_MARGIN * server_wait_s
        if response.status or had_time_to_respond:
            self._update_health(response)
        return response

    def probe(self, request: Request, timeout: float) -> Response:
        """Make one attempt without updating the node's health or logging a failure."""
        if timeout <= 0:
            return Response(self, Outcome.NOT_SENT, "deadline exceeded")
        if log.isEnabledFor(logging.DEBUG):
            log.debug("%s", self._as_curl(request))
        try:
            raw = self._pool.get().urlopen(
                request.method,
                self._location.path + request.target,
                body=request.body,
                headers=self._headers | request.headers,
                timeout=urllib3.Timeout(total=timeout),
                retries=False,
                redirect=False,
                preload_content=False,
            )
            return self._parse(raw)
        except ClosedPoolError:  # another thread has just called close()
            return self.probe(request, timeout)
        except ConnectError as error:
            return Response(self, Outcome.NOT_SENT, str(error))
        except (HTTPError, ValueError) as error:
            # If a NAT dropped this connection, it has dropped the other idle ones as well.
            self.close()
            detail = "timed out" if isinstance(error, ReadTimeoutError) else error.args[-1]
            return Response(self, Outcome.UNKNOWN, str(detail))

    def _create_pool(self) -> urllib3.HTTPConnectionPool:
        settings: dict[str, Any] = {
            "host": self._location.hostname,
            "maxsize": MAX_IDLE_CONNECTIONS,
            "connect_timeout": self._options.connect_timeout,
        }
        if self._location.scheme == "https":
            context = self._options.tls_context()
            return TlsPool(port=self._location.port or 443, ssl_context=context, **settings)
        return Pool(port=self._location.port or 80, **settings)

    def _parse(self, raw: urllib3.BaseHTTPResponse) -> Response:
        content_type = raw.headers.get("Content-Type", "")
        if content_type.startswith(EVENT_STREAM):
            return self._open_stream(raw)
        try:
            body = raw.read()
        except ProtocolError:  # the body ended before its length or its last chunk
            return Response(self, Outcome.UNKNOWN, "the response was cut short")
        fields = json.loads(body) if content_type.startswith("application/") else {}
        if not isinstance(fields, dict):
            raise ValueError(f"expected a JSON object, got {body[:40]!r}")
        if "Counter-Incomplete" in raw.headers:  # CSV has no place for this field
            fields["incomplete"] = int(raw.headers["Counter-Incomplete"])
        if fields.get("joining"):
            return Response(self, Outcome.UNAVAILABLE, STILL_JOINING)
        retry_after = raw.headers.get("Retry-After", "")  # a proxy may send a date instead
        return Response(
            node=self,
            outcome=classify(raw.status, content_type, fields.get("type")),
            detail=fields.get("detail") or f"{raw.status} {raw.reason}",
            status=raw.status,
            body=body,
            json=fields,
            retry_after=float(retry_after) if retry_after.isdecimal() else 0.0,
            replayed="Idempotent-Replayed" in raw.headers,
        )

    def _open_stream(self, raw: urllib3.BaseHTTPResponse) -> Response:
        """Read a stream's first event, which says whether the node has caught up."""
        line = raw.readline()
        if not line:
            return Response(self, Outcome.UNAVAILABLE, "the stream ended without a value")
        fields = json.loads(line.removeprefix(EVENT_PREFIX))
        if fields.get("joining"):
            raw.close()
            return Response(self, Outcome.UNAVAILABLE, STILL_JOINING)
        return Response(self, Outcome.OK, json=fields, stream=raw)

    def _update_health(self, response: Response) -> None:
        if response.outcome in (Outcome.UNAVAILABLE, Outcome.NOT_SENT, Outcome.UNKNOWN):
            if self._failed_at is None:
                problem = f" ({response.problem})" if "type" in response.json else ""
                log.warning("node failed: node=%s reason=%s%s", self.url, response.detail, problem)
            self._failed_at = time.monotonic()
        elif self._failed_at is not None:
            self._failed_at = None
            log.info("node recovered: node=%s", self.url)

    def _as_curl(self, request: Request) -> str:
        words = ["curl", "-X", request.method, self.url + request.target]
        for name, value in request.headers.items():
            words += ["-H", f"{name}: {value}"]
        if request.body:
            words += ["-d", request.body.decode()]
        token = ' -H "Authorization: Bearer $COUNTER_TOKEN"' if self._options.token else ""
        return shlex.join(words) + token
