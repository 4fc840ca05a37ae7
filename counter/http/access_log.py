"""--access-log: a line in the log for each request of a client.

    request: client=127.0.0.1 method=POST path=/increment/visits status=200 ms=0.1

Headers, query strings and bodies are left out, because they can contain tokens and the members of
unique counters.
"""

import logging
import time
from urllib.parse import quote

from counter.errors import Rejected
from counter.http.exchange import HttpRequest, Response
from counter.http.handler import PEER_PREFIX, RequestHandler

log = logging.getLogger("counter.requests")
log.setLevel(logging.INFO)  # --access-log works with any --log-level.

# Other special characters are percent-encoded, so that a path cannot forge a field or a line.
SAFE_IN_PATH = "/%@:,()+"


class LoggingRequestHandler(RequestHandler):
    """A RequestHandler that logs requests. A peer's request is logged only if it is refused."""

    def _dispatch(self, request: HttpRequest) -> Response:
        began_at = time.perf_counter()
        try:
            response = super()._dispatch(request)
        except Rejected as rejected:
            self._log_request(request, rejected.reason.status, began_at)
            raise

        if not request.target.startswith(PEER_PREFIX):
            self._log_request(request, response.status, began_at)
        return response

    def _log_request(self, request: HttpRequest, status: int, began_at: float) -> None:
        duration_ms = 1000 * (time.perf_counter() - began_at)
        client_host = self.client_address[0]
        path, _, _ = request.target.partition("?")
        log.info(
            "request: client=%s method=%s path=%s status=%d ms=%.1f",
            client_host,
            request.method,
            quote(path, safe=SAFE_IN_PATH, encoding="latin-1"),
            status,
            duration_ms,
        )
