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
from counter.http.listener import App

log = logging.getLogger("counter.requests")
log.setLevel(logging.INFO)  # --access-log works with any --log-level.

# Other special characters are percent-encoded, so that a path cannot forge a field or a line.
SAFE_IN_PATH = "/%@:,()+"


def call_and_log(handle: App, request: HttpRequest, client_host: str) -> Response:
    """Return handle(request), and log the request. Peers are logged only when refused."""
    began_at = time.perf_counter()

    def log_request(status: int) -> None:
        path, _, _ = request.target.partition("?")
        log.info(
            "request: client=%s method=%s path=%s status=%d ms=%.1f",
            client_host,
            request.method,
            quote(path, safe=SAFE_IN_PATH, encoding="latin-1"),
            status,
            1000 * (time.perf_counter() - began_at),
        )

    try:
        response = handle(request)
    except Rejected as rejected:
        log_request(rejected.reason.status)
        raise

    if not request.is_internal:
        log_request(response.status)
    return response
