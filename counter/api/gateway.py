"""The way in for peers: checks a request's signature, calls its handler and signs the response."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from counter.api.access import BrowserPolicy
from counter.api.monitor import Monitor
from counter.cluster.rpc import Body, Handler, Message
from counter.cluster.signing import REQUEST, RESPONSE, Signer
from counter.errors import Reason, Rejected
from counter.http.exchange import HttpRequest, Response
from counter.process.logs import Throttle


@dataclass(frozen=True)
class PeerGateway:
    """Serves the internal endpoints, whose `handlers` are given by path. Thread-safe."""

    handlers: Mapping[str, Handler]
    signer: Signer
    browsers: BrowserPolicy
    monitor: Monitor
    log: Throttle

    def handle(self, http: HttpRequest, body: Iterator[bytes]) -> Response:
        """Respond to a peer's request, or raise Rejected. No stranger's body is read."""
        handler = self.handlers.get(http.target)
        label = http.target if handler else "other"
        try:
            self.browsers.check(http.method, http.headers)
            key = self.signer.accept(http.target, http.headers)
            if handler is None:
                raise Rejected(Reason.NOT_FOUND, "no such internal path")
            response = handler(Message.decode(key.verify(REQUEST, body)))
        except Rejected as rejected:
            self.monitor.record_response(label, rejected.reason.status)
            if rejected.reason is Reason.NOT_A_PEER:
                self.log.warn("refused a node: reason=%s", rejected.detail)
            raise
        self.monitor.record_response(label, 200)
        return Response(Body(key, RESPONSE, response).content())
