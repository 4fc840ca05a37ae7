"""The endpoints that peers call."""

from counter.api.handlers import AppContext, Request
from counter.cluster.channel import DIGEST_HEADER, SIGNATURE_HEADER
from counter.cluster.messages import WrongSignature
from counter.http.protocol import HttpError, RequestHead, Response
from counter.http.server import RequestHandler


def authenticate_peer(app: AppContext, head: RequestHead, connection: RequestHandler) -> None:
    """Raise HttpError unless a request comes from a peer. Runs before the body is read."""
    if app.config.tls_ca and not connection.has_certificate:
        raise HttpError(403, "peers must present a certificate issued by a CA in --tls-ca")
    signature = head.headers.get(SIGNATURE_HEADER, "")
    digest = head.headers.get(DIGEST_HEADER, "")
    try:
        app.check_signature(signature, digest)
    except WrongSignature as error:
        raise HttpError(401, str(error)) from None


def receive_message(request: Request) -> Response:
    """Handle a peer's message and return the signed response."""
    signature = request.head.headers[SIGNATURE_HEADER]
    try:
        response_signature, body = request.app.receive_message(signature, request.body)
    except ValueError as error:
        raise HttpError(400, str(error)[:200]) from None
    return Response(200, body, ((SIGNATURE_HEADER, response_signature),))
