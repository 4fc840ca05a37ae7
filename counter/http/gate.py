"""Responds to requests while a node is loading its data file, which may take minutes.

If the port were still closed, new nodes would give up on this seed, and report ready without its
counts. Instead they get a 503, which tells them to keep waiting; see node/joining.py.
"""

import threading
from collections.abc import Iterator

from counter.errors import Reason, Rejected
from counter.http.exchange import HttpRequest, Response
from counter.http.handler import ClientHandler, PeerHandler

# A small file loads within this time, so a request waits for it. A heartbeat's timeout is longer.
HOLD_S = 0.75


class Gate:
    """Rejects all requests until it is opened, and then passes them on. Thread-safe."""

    _clients: ClientHandler
    _peers: PeerHandler

    def __init__(self) -> None:
        self._opened = threading.Event()

    def open(self, clients: ClientHandler, peers: PeerHandler) -> None:
        """Pass the requests of clients and of peers to these handlers from now on."""
        self._clients = clients
        self._peers = peers
        self._opened.set()

    def handle(self, request: HttpRequest) -> Response:
        """Return the response to a client's request, or raise Rejected."""
        if not self._opened.is_set():  # Unlike wait(), this check takes no lock.
            self._wait_until_open()
        return self._clients(request)

    def handle_peer(self, request: HttpRequest, body: Iterator[bytes]) -> Response:
        """Return the response to a peer's request, or raise Rejected."""
        self._wait_until_open()
        return self._peers(request, body)

    def _wait_until_open(self) -> None:
        if not self._opened.wait(HOLD_S):
            raise Rejected(Reason.NOT_READY, "the node is loading its data file")
