"""Signed peer messages over HTTP. The simulation replaces this layer with a virtual one."""

import socket
import threading
import time
from collections.abc import Callable

from counter.protocol.channel import Channel, HttpResponse, RetryPolicy
from counter.protocol.codec import decode, encode
from counter.protocol.errors import PeerError, PeerRejected
from counter.protocol.messages import ENDPOINT_FOR, Envelope, HelloRequest
from counter.protocol.signing import DIGEST_HEADER, SIGNATURE_HEADER, Signer, digest_body
from counter.runtime.addresses import join_address, split_address
from counter.runtime.credentials import Certificates

IDLE_TIMEOUT_S = 60.0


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
    """Sends messages to other nodes over pooled channels. Thread-safe.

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
        self._signer = signer
        self.traffic = Traffic()
        self._tls = tls
        self._port = port
        self._server_name = server_name
        self._lock = threading.Lock()  # guards the attributes below
        # Each channel's deadline on the monotonic clock, at which it is aborted or closed.
        self._busy: dict[Channel, float] = {}
        self._idle: dict[Channel, float] = {}
        self._is_closed = False

    def send(self, address: str, request: Envelope, policy: RetryPolicy) -> Envelope:
        """Deliver a request and return the verified response, or raise PeerError."""
        endpoint = ENDPOINT_FOR[type(request.message)]
        body = encode(request)
        digest = digest_body(body)
        signature = self._signer.sign(digest, endpoint.path)
        headers = {SIGNATURE_HEADER: signature, DIGEST_HEADER: digest}
        self.traffic.add(messages_sent=1, sent_bytes=len(body))
        channel = self._acquire(address, policy.deadline_s)
        try:
            response = channel.post(endpoint.path, body, headers, policy)
            self.traffic.add(received_bytes=len(response.body))
            envelope = self._parse(response, signature, endpoint.response_type)
        except PeerError as error:
            self._release(channel, reuse=False)  # a new channel picks up renewed certificates
            # Probes of absent seeds and dead peers are expected to fail and must not alert.
            is_probe = isinstance(request.message, HelloRequest)
            if not is_probe or isinstance(error, PeerRejected):
                self.traffic.add(messages_failed=1)
            raise
        self._release(channel, reuse=True)
        return envelope

    def _parse(self, response: HttpResponse, context: str, message_type: type) -> Envelope:
        if response.status != 200:
            raise _explain_status(response)
        signature = response.headers.get(SIGNATURE_HEADER, "")
        try:
            self._signer.verify(signature, digest_body(response.body), context)
            return decode(response.body, message_type)
        except ValueError as error:
            raise PeerError(f"invalid response: {error}") from None

    def _acquire(self, address: str, deadline_s: float) -> Channel:
        with self._lock:
            if self._is_closed:
                raise PeerError("this node is shutting down")
            for channel in reversed(self._idle):
                if channel.address == address:
                    del self._idle[channel]
                    break
            else:
                context = self._tls.client if self._tls else None
                channel = Channel(address, context, self._server_name(address))
            self._busy[channel] = time.monotonic() + deadline_s
            return channel

    def _release(self, channel: Channel, *, reuse: bool) -> None:
        with self._lock:
            was_aborted = self._busy.pop(channel, None) is None
            if reuse and not was_aborted:
                self._idle[channel] = time.monotonic() + IDLE_TIMEOUT_S
                return
        channel.close()

    def sweep(self) -> None:
        """Abort overdue requests and close idle channels. Call this periodically."""
        now = time.monotonic()
        self._discard(lambda _, deadline: deadline <= now)

    def disconnect(self, address: str) -> None:
        """Abort all requests to an address and close its channels."""
        self._discard(lambda channel, _: channel.address == address)

    def close(self) -> None:
        """Abort all requests and make later ones fail immediately."""
        with self._lock:
            self._is_closed = True
        self._discard(lambda *_: True)

    def _discard(self, matches: Callable[[Channel, float], bool]) -> None:
        def take(channels: dict[Channel, float]) -> list[Channel]:
            taken = [channel for channel, at in channels.items() if matches(channel, at)]
            for channel in taken:
                del channels[channel]
            return taken

        with self._lock:
            busy, idle = take(self._busy), take(self._idle)
        for channel in busy:
            channel.abort()
        for channel in idle:
            channel.close()

    def resolve(self, seed: str) -> list[str]:
        """Return all IP:PORT addresses of a HOST:PORT, or an empty list if DNS fails."""
        host, port = split_address(seed)
        try:
            results = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
            return sorted({join_address(str(sockaddr[0]), port) for *_, sockaddr in results})
        except (OSError, ValueError):
            return []

    def local_address(self, peer_address: str) -> str:
        """Return this node's address on the route to a peer, or raise PeerError."""
        family = socket.AF_INET6 if peer_address.startswith("[") else socket.AF_INET
        try:
            with socket.socket(family, socket.SOCK_DGRAM) as sock:
                sock.connect(split_address(peer_address))  # selects a route; sends nothing
                return join_address(sock.getsockname()[0], self._port)
        except (OSError, ValueError) as error:
            raise PeerError(f"cannot find this node's address: {error}") from None


def _explain_status(response: HttpResponse) -> PeerError:
    """Return PeerRejected for a configuration mismatch, and PeerError for a transient failure."""
    summary = f"status {response.status}: {response.body[:300].decode(errors='replace').strip()}"
    is_from_node = response.headers.get("content-type") == "application/problem+json"
    if is_from_node and (response.status == 404 or b"token-missing" in response.body):
        return PeerRejected("the node uses the peer protocol of version 2.0; upgrade it")
    if is_from_node and response.status in (400, 401, 403, 421):
        return PeerRejected(summary)
    return PeerError(summary)
