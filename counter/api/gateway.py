"""The way in for peers: checks a request's signature, calls its handler and signs the response."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from counter.api.access import BrowserPolicy
from counter.api.monitor import Monitor
from counter.cluster.rpc import Body, Handler, Message
from counter.cluster.signing import REQUEST, RESPONSE, Signer
from counter.errors import Reason, Rejected
from counter.http.exchange import HttpRequest, Problem, Response, to_problem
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
        """Return the response to a peer's request, or raise Problem. No stranger's body is read."""
        handler = self.handlers.get(http.target)
        try:
            self.browsers.check(http.method, http.headers)
            key = self.signer.accept(http.target, http.headers)
            if handler is None:
                raise Problem(404, "no such internal path")
            response = handler(Message.decode(key.verify(REQUEST, body)))
        except Rejected as rejected:
            problem = to_problem(rejected)
            self.monitor.record_response(http.target if handler else "other", problem.status)
            if rejected.reason is Reason.NOT_A_PEER:
                self.log.warn("refused a node: reason=%s", rejected.detail)
            raise problem from None
        self.monitor.record_response(http.target, 200)
        return Response(Body(key, RESPONSE, response).content())
