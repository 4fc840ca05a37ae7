"""Accepting connections: TLS, and fairness between new connections and open ones.

Accepting gives up the GIL several times, and each time has to win it back from every busy thread.
With 256 of those, a health check would wait for seconds. So new connections are accepted in
batches, during which the open ones pause between requests. A batch is only those that have already
arrived, so a flood of new connections starves nobody either:

    new connections     [all that are waiting]                    [all that have arrived since]
    open connections                          [a request or more]                              [...
"""

import contextlib
import errno
import socket
import ssl
import sys
import time
from functools import partial
from http.server import HTTPServer
from socketserver import TCPServer
from typing import Any

from counter.config import Config
from counter.errors import ConfigError
from counter.http.connections import FULL, REAP_INTERVAL_S, ConnectionTable
from counter.http.handler import ClientHandler, PeerHandler, RequestHandler, refuse
from counter.process.system import join_address

BATCH_SIZE = 64
OUT_OF_RESOURCES = {errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM}


class ListenerMixIn(HTTPServer):
    """Adds TLS, limits and a graceful shutdown to a server that starts a thread per connection.

    Raises:
        ConfigError: The certificate cannot be used.
        OSError: The address is not available.
    """

    request_queue_size = 1024
    allow_reuse_address = sys.platform != "win32"  # there, it would let two nodes share a port

    def __init__(
        self, config: Config, table: ConnectionTable, clients: ClientHandler, peers: PeerHandler
    ) -> None:
        self._config = config
        self._connections = table
        self._tls: ssl.SSLContext | None = None
        self.load_certificate()
        host = "0.0.0.0" if config.host == "::" and not socket.has_dualstack_ipv6() else config.host
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        try:
            super().__init__((host, config.port), partial(RequestHandler, clients, peers, table))
        except OSError as error:
            address = join_address(host, config.port)
            raise OSError(f"cannot listen on {address}: {error.strerror}") from None
        self.socket.setblocking(False)

    def server_bind(self) -> None:
        """Bind without HTTPServer's reverse DNS lookup, which can take seconds."""
        if self.address_family == socket.AF_INET6:  # so that :: includes IPv4 on every system
            self.socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, False)
        TCPServer.server_bind(self)
        self.server_port = self.server_address[1]

    def load_certificate(self) -> None:
        """Read --tls-cert, for new connections. Raises ConfigError, and then keeps the old one."""
        config = self._config
        if config.tls_cert is None:
            return
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)  # which requires TLS 1.2 or later
        try:
            expected = "--tls-cert and --tls-key to be a PEM certificate and its unencrypted key"
            context.load_cert_chain(config.tls_cert, config.tls_key, password="")  # never prompt
            if config.tls_ca:  # only to report a bad file now, rather than with every heartbeat
                expected = "--tls-ca to be a PEM certificate"
                context.load_verify_locations(config.tls_ca)
        except OSError as error:
            raise ConfigError(f"expected {expected}: {error.strerror}") from None
        self._tls = context

    def get_request(self) -> tuple[socket.socket, Any]:
        """Accept a connection, or raise OSError."""
        try:
            connection, address = self.socket.accept()
        except OSError as error:
            if error.errno in OUT_OF_RESOURCES:
                time.sleep(REAP_INTERVAL_S)  # or else the accept loop would spin
            raise
        connection.setblocking(True)  # except on Linux, it inherits the mode of the port
        if self._tls:
            # The first read does the handshake, in the connection's thread and with a deadline.
            connection = self._tls.wrap_socket(
                connection, server_side=True, do_handshake_on_connect=False
            )
        return connection, address

    def process_request(self, request: Any, client_address: Any) -> None:
        """Serve a new connection, and those that have arrived behind it."""
        with self._connections.paused():
            for connection, address in [(request, client_address), *self._accept(BATCH_SIZE)]:
                self._serve(connection, address)

    def _accept(self, limit: int) -> list[tuple[socket.socket, Any]]:
        """Return the connections that have already arrived."""
        arrivals: list[tuple[socket.socket, Any]] = []
        with contextlib.suppress(OSError):  # such as BlockingIOError, when there are no more
            while len(arrivals) < limit:
                arrivals.append(self.get_request())
        return arrivals

    def _serve(self, connection: socket.socket, address: Any) -> None:
        if not self._connections.admit(connection):
            refuse(connection, self._connections.refusal(FULL))
            return
        try:
            super().process_request(connection, address)  # which starts its thread
        except (RuntimeError, MemoryError):
            self._connections.remove(connection)
            reason = "this node is out of threads; raise the system's limit"
            refuse(connection, self._connections.refusal(reason))

    def service_actions(self) -> None:
        """Enforce the deadlines. The accept loop calls this at least ten times a second."""
        self._connections.evict_overdue()

    def shutdown_request(self, request: Any) -> None:
        """Forget and close a connection."""
        self._connections.remove(request)
        super().shutdown_request(request)

    def stop(self, timeout_s: float) -> None:
        """Stop accepting, and wait for the responses to all requests that have arrived."""
        self._connections.is_closing = True
        self.shutdown()
        arrivals = self._accept(self.request_queue_size)  # closing would reset them
        self.server_close()
        for connection, address in arrivals:
            self._serve(connection, address)
        self._connections.close(timeout_s)
