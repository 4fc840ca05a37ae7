"""The receiving end of peer messages. counter_server.py lists the endpoints and their handlers."""

import logging
import time

from counter.config import Config
from counter.http.handler import RequestHandler
from counter.http.messages import HttpError, RequestHead, Response
from counter.rpc.codec import decode, encode
from counter.rpc.dispatcher import Dispatcher
from counter.rpc.errors import PeerRejected
from counter.rpc.health import Rejections, Traffic
from counter.rpc.messages import MAX_MESSAGE_BYTES
from counter.rpc.signing import (
    DIGEST_HEADER,
    SIGNATURE_HEADER,
    BadSignature,
    Signer,
    digest_body,
)
from counter.system.logs import ThrottledLog


class PeerGateway:
    """Authenticates and decodes the requests of peers, and signs the responses. Thread-safe.

    Attributes:
        paths: The endpoint at each path.
    """

    def __init__(
        self,
        config: Config,
        signer: Signer,
        dispatcher: Dispatcher,
        rejections: Rejections,
        traffic: Traffic,
    ) -> None:
        self.paths = {endpoint.path: endpoint for endpoint in dispatcher.endpoints}
        self._config = config
        self._signer = signer
        self._dispatcher = dispatcher
        self._rejections = rejections
        self._traffic = traffic
        self._log = ThrottledLog(logging.getLogger("counter.peers"), time.monotonic)

    def handle(self, head: RequestHead, connection: RequestHandler) -> Response:
        """POST /internal/...: return the signed response to a message, or raise HttpError."""
        if head.method != "POST":
            raise HttpError(405, "this path allows POST", (("Allow", "POST"),))
        endpoint = self.paths[head.path]
        body = self._read_authenticated(head, connection)
        try:
            response = self._dispatcher.dispatch(endpoint, decode(body, endpoint.request))
        except PeerRejected as error:
            self._rejections.record(connection.address_string(), error)
            self._traffic.add(messages_refused=1)
            raise HttpError(400, str(error)) from None
        except ValueError as error:
            raise self._reject(connection, 400, str(error)[:200]) from None
        content = encode(response)
        self._traffic.add(received_bytes=len(body), sent_bytes=len(content))
        signature = self._signer.sign(digest_body(content), head.headers[SIGNATURE_HEADER])
        return Response(200, content, ((SIGNATURE_HEADER, signature),))

    def _read_authenticated(self, head: RequestHead, connection: RequestHandler) -> bytes:
        """Return the body of a request from a peer. The signature is checked before reading it."""
        if self._config.runs_alone:
            detail = "a node with --token-file accepts peers only with --secret-file or --tls-ca"
            raise self._reject(connection, 403, detail)
        if self._config.tls_ca and not connection.has_certificate:
            detail = "peers must present a certificate issued by a CA in --tls-ca"
            raise self._reject(connection, 403, detail)
        digest = head.headers.get(DIGEST_HEADER, "")
        try:
            self._signer.verify(head.headers.get(SIGNATURE_HEADER, ""), digest, head.path)
        except BadSignature as error:
            raise self._reject(connection, 401, str(error)) from None
        body = connection.read_body(MAX_MESSAGE_BYTES)
        if digest_body(body) != digest:
            raise self._reject(connection, 401, "the body does not match its signature")
        return body

    def _reject(self, connection: RequestHandler, status: int, detail: str) -> HttpError:
        self._traffic.add(messages_refused=1)
        client = connection.address_string()
        self._log.warning("rejected a peer request: client=%s reason=%s", client, detail)
        return HttpError(status, detail)
