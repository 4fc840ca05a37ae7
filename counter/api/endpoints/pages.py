"""The pages that are the same on every node: the index, the dashboard and the API description."""

from importlib import resources

from counter import __version__, dashboard
from counter.api.router import Request
from counter.http.messages import Response

OPENAPI_FILE = resources.files("counter.api") / "openapi.json"
OPENAPI = OPENAPI_FILE.read_text(encoding="utf-8").replace("VERSION", __version__)
INDEX = f"""\
counter-server {__version__}

POST /increment[/NAME]   add 1 to a counter, or ?amount=N
GET  /count[/NAME]       read a counter
GET  /counts             list counters
GET  /peers              list cluster members
GET  /healthz, /readyz   liveness and readiness
GET  /metrics            Prometheus metrics
GET  /openapi.json       the full API

Open this URL in a browser for the dashboard.
"""


def show_openapi(request: Request) -> Response:
    """GET /openapi.json: return the OpenAPI description."""
    return Response(200, OPENAPI.encode())


def show_index(request: Request) -> Response:
    """GET /: return the dashboard to browsers, and a short index to other clients."""
    vary = (("Vary", "Accept"),)
    if "text/html" in request.head.headers.get("accept", ""):
        page, headers = dashboard.render()
        return Response(200, page, vary + headers, "text/html; charset=utf-8")
    return Response(200, INDEX.encode(), vary, "text/plain; charset=utf-8")
