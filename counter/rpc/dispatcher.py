"""Passing the requests of other nodes to their handlers, with protection against replay attacks.

Each signed request names its receiver and carries an increasing number. The receiver declines a
request that is meant for another node, or that is older than one it has already handled. A
recorded request therefore changes nothing and reveals no counts.
"""

import threading
from collections import OrderedDict
from collections.abc import Callable, Mapping
from typing import Any

from counter.rpc.messages import HELLO, PROTOCOL_VERSION, Empty, Endpoint, Envelope

MAX_TRACKED = 20_000  # the size of the LRU cache of request numbers

# Each handler takes a request and its sender's id, and returns the response.
Handlers = Mapping[Endpoint[Any, Any], Callable[[Any, str], object]]


class Dispatcher:
    """Passes the requests of other nodes to their handlers. Thread-safe."""

    def __init__(self, node_id: str, handlers: Handlers) -> None:
        self.endpoints = [HELLO, *handlers]
        self._node_id = node_id
        self._handlers = handlers
        self._lock = threading.Lock()  # guards _highest_seen
        self._highest_seen: OrderedDict[tuple[str, str], int] = OrderedDict()

    def dispatch(self, endpoint: Endpoint[Any, Any], request: Envelope) -> Envelope:
        """Handle or decline an authenticated request. Raises ValueError if it has no message."""
        if request.message is None:
            raise ValueError("the request contains no message")
        response: object = None
        if endpoint is HELLO:
            response = Empty()  # the envelope has our id
        elif request.receiver == self._node_id and self._admit(endpoint, request):
            response = self._handlers[endpoint](request.message, request.sender)
        return Envelope(PROTOCOL_VERSION, self._node_id, request.sender, request.number, response)

    def _admit(self, endpoint: Endpoint[Any, Any], request: Envelope) -> bool:
        """Record a request's number, and return whether the request is recent enough to handle."""
        key = (request.sender, endpoint.path)
        with self._lock:
            highest = self._highest_seen.pop(key, 0)
            self._highest_seen[key] = max(highest, request.number)
            if len(self._highest_seen) > MAX_TRACKED:
                self._highest_seen.popitem(last=False)
        return request.number > highest or (request.number == highest and endpoint.is_repeatable)
