"""The way in for peers: checks a request's signature, calls its handler and signs the response."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from counter.api.access import BrowserPolicy
from counter.api.monitor import Monitor
from counter.api.problems import to_problem
from counter.cluster.rpc import Body, Handler, Message
from counter.cluster.signing import REQUEST, RESPONSE, SIGNATURE, Signer
from counter.errors import Rejected
from counter.http.exchange import HttpRequest, Problem, Response


@dataclass(frozen=True)
class PeerGateway:
    """Serves the internal endpoints, whose `handlers` are given by path. Thread-safe."""

    handlers: Mapping[str, Handler]
    signer: Signer
    browsers: BrowserPolicy
    monitor: Monitor

    def handle(self, http: HttpRequest, body: Iterator[bytes]) -> Response:
        """Return the response to a peer's request, or raise Problem. No stranger's body is read."""
        handler = self.handlers.get(http.target)
        try:
            self.browsers.check(http.method, http.headers)
            exchange = self.signer.accept(http.target, http.headers.get(SIGNATURE, ""))
            if handler is None:
                raise Problem(404, "no such internal path")
            response = handler(Message.decode(exchange.verify(REQUEST, body)))
        except Rejected as rejected:
            problem = to_problem(rejected)
            self.monitor.record_response(http.target if handler else "other", problem.status)
            raise problem from None
        self.monitor.record_response(http.target, 200)
        return Response(Body(exchange, RESPONSE, response).content())
