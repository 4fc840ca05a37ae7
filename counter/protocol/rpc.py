"""Remote procedure calls between nodes, with protection against replay attacks.

Each signed request contains the receiver's node id and an increasing request number. The
receiver compares that number with the highest one it has seen from the sender at the endpoint:

    higher    A new request.
    equal     A retry or a replay. The handler runs with `Caller.is_retry` set, and must skip
              any side effect that is not idempotent.
    lower     A stale request. The receiver declines it without running the handler.
"""

import threading
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, TypeVar, cast

from counter.protocol.channel import RetryPolicy
from counter.protocol.errors import PeerError, WrongPeer
from counter.protocol.messages import Empty, Envelope, HelloRequest, Request, ResponseT
from counter.protocol.transport import Transport

MAX_TRACKED = 20_000  # the size of the LRU cache of request numbers
# Caps the request number that a peer reports, so that a faulty peer cannot overflow our counter.
MAX_NUMBER = 2**53

RequestT = TypeVar("RequestT", bound=Request[Any])


@dataclass(frozen=True)
class Caller:
    """The node that sent a request, and whether that request has been seen before."""

    id: str
    is_retry: bool


class Rpc:
    """Calls other nodes and dispatches their calls to handlers. Thread-safe."""

    def __init__(self, node_id: str, transport: Transport) -> None:
        self.node_id = node_id
        self._transport = transport
        self._handlers: dict[type, Callable[[Any, Caller], object]] = {}
        self._lock = threading.Lock()  # guards the attributes below
        self._last_sent = 0
        self._highest_seen: OrderedDict[tuple[str, type], int] = OrderedDict()

    def register(
        self, request_type: type[RequestT], handler: Callable[[RequestT, Caller], object]
    ) -> None:
        """Set the function that returns the response to one type of request."""
        self._handlers[request_type] = handler

    def identify(self, address: str, policy: RetryPolicy) -> str:
        """Return the id of the node at an address, or raise PeerError."""
        hello = Envelope(
            self.node_id, receiver="", number=self._next_number(), message=HelloRequest()
        )
        return self._transport.send(address, hello, policy).sender

    def call(
        self,
        address: str,
        node_id: str,
        request: Request[ResponseT],
        policy: RetryPolicy,
        *,
        sender: str | None = None,
    ) -> ResponseT:
        """Send a request to one particular node and wait for its response.

        Args:
            address: Where to send it, as HOST:PORT.
            node_id: The id of the node that should receive it.
            sender: The id to send it under; by default, this node's current one. The id changes
                if the node finds that it is a fork.

        Raises:
            WrongPeer: A different node responded at that address.
            PeerError: The request failed despite the retries that `policy` allows.
        """
        sender = sender or self.node_id
        highest_seen = 0
        # The peer declines a request as stale if a concurrent one overtook it or this machine
        # was restored from a snapshot. A second attempt with a higher number resolves both.
        for _ in range(2):
            envelope = Envelope(sender, node_id, self._next_number(highest_seen), request)
            response = self._transport.send(address, envelope, policy)
            if response.sender != node_id:
                raise WrongPeer("a different node responded")
            if response.message is not None:
                return cast(ResponseT, response.message)
            highest_seen = min(response.number, MAX_NUMBER)
        raise PeerError("the peer declined the request")

    def dispatch(self, request: Envelope) -> Envelope:
        """Handle an authenticated request, or raise ValueError if it is invalid."""
        if request.message is None:
            raise ValueError("the request contains no message")
        if isinstance(request.message, HelloRequest):
            return self._respond(Empty())
        if request.receiver != self.node_id:
            return self._decline()
        highest_seen = self._track(request)
        if request.number < highest_seen:
            return self._decline(highest_seen)
        handler = self._handlers[type(request.message)]
        caller = Caller(request.sender, is_retry=request.number == highest_seen)
        try:
            return self._respond(handler(request.message, caller), request.number)
        except PeerError:  # the handler has found that this node is a fork
            return self._decline(request.number)

    def _respond(self, message: object, highest_seen: int = 0) -> Envelope:
        return Envelope(self.node_id, receiver="", number=highest_seen, message=message)

    def _decline(self, highest_seen: int = 0) -> Envelope:
        return self._respond(message=None, highest_seen=highest_seen)

    def _next_number(self, above: int = 0) -> int:
        with self._lock:
            self._last_sent = max(self._last_sent, above) + 1
            return self._last_sent

    def _track(self, request: Envelope) -> int:
        """Record a request's number and return the highest one seen before it."""
        key = (request.sender, type(request.message))
        with self._lock:
            highest_seen = self._highest_seen.pop(key, 0)
            self._highest_seen[key] = max(highest_seen, request.number)
            if len(self._highest_seen) > MAX_TRACKED:
                self._highest_seen.popitem(last=False)
            return highest_seen
