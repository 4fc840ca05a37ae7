"""The client's view of one node: a connection pool, and whether the node has failed recently."""

import json
import logging
import time

from ..errors import CounterError, MayHaveCounted, NotSafeYet, Refused, Unreachable
from .diagnosis import check_response
from .messages import Request, Response
from .pool import NETWORK_ERRORS, ConnectionPool
from .process import ProcessLocal
from .settings import Settings

log = logging.getLogger("counter_client")

COOLDOWN_S = 5.0  # After a failure, a node is tried last for this long.
STREAM_TIMEOUT_S = 20.0  # Nodes send a comment every 15 seconds on an idle event stream.

# These problems lie with a node's peers or with the whole cluster, and not with the node itself.
CLUSTER_PROBLEMS = {"/problems/keys-full", "/problems/not-arrived", "/problems/peers-late"}


class Node:
    """Sends requests to one node, and tracks the node's health. Thread-safe."""

    def __init__(self, url: str, settings: Settings) -> None:
        self.url = url
        self._settings = settings
        self._pool = ProcessLocal(lambda: ConnectionPool(url, settings))
        self._cooldown_ends_at: float | None = None  # This is None while the node is healthy.

    def send(self, request: Request, timeout: float, clock_offset: float = 0.0) -> Response:
        """Make one attempt, and return the successful response.

        Args:
            request: The request to send.
            timeout: How many seconds the attempt may take.
            clock_offset: How many seconds the cluster is ahead of the local clock.

        Raises:
            CounterError: The attempt failed. The subclass says whether the request was counted.
        """
        if self._cooldown_ends_at is not None:
            # This attempt finds out whether the node has recovered. Other threads should keep
            # avoiding the node until then.
            self._start_cooldown()

        try:
            response = self._exchange(request, timeout, clock_offset)
            check_response(request, response)
        except CounterError as error:
            if is_from_healthy_node(error):
                self._record_healthy()
            elif had_time_to_respond(request, timeout):
                self._record_failure(error)
            raise

        self._record_healthy()
        return response

    def is_avoided(self) -> bool:
        """Return whether the node has failed recently, and should therefore be tried last."""
        ends_at = self._cooldown_ends_at  # Another thread may change the attribute at any time.
        return ends_at is not None and time.monotonic() < ends_at

    def close(self) -> None:
        """Discard the connection pool, which closes once no request is using it."""
        self._pool.clear()

    def _exchange(self, request: Request, timeout: float, clock_offset: float) -> Response:
        """Send a request and return the response, whatever its status."""
        if request.is_stream:
            timeout = STREAM_TIMEOUT_S

        headers = self._settings.headers | request.to_headers(clock_offset)
        pool = self._pool.get()
        try:
            http, body = pool.send(request, headers, timeout)
            is_json = "json" in http.headers.get("Content-Type", "")
            fields = json.loads(body) if is_json else {}
        except Unreachable:
            self.close()  # The next pool reads the TLS files again, which may have been renewed.
            raise
        except (*NETWORK_ERRORS, json.JSONDecodeError) as error:
            # If a NAT has dropped this connection, it has dropped the idle connections too.
            self.close()
            raise MayHaveCounted(str(error)) from error

        return Response(http, body, fields)

    def _record_healthy(self) -> None:
        if self._cooldown_ends_at is not None:
            log.info("node recovered: node=%s", self.url)
        self._cooldown_ends_at = None

    def _record_failure(self, error: CounterError) -> None:
        if self._cooldown_ends_at is None:
            log.warning("node failed: node=%s reason=%s", self.url, error)
        self._start_cooldown()

    def _start_cooldown(self) -> None:
        self._cooldown_ends_at = time.monotonic() + COOLDOWN_S


def is_from_healthy_node(error: CounterError) -> bool:
    """Return whether an error is the response of a node that is working as it should."""
    return isinstance(error, Refused | NotSafeYet) or error.type in CLUSTER_PROBLEMS


def had_time_to_respond(request: Request, timeout: float) -> bool:
    """Return whether an attempt's timeout outlasts the time that the node may wait for peers."""
    return request.peer_wait is None or timeout > request.peer_wait
