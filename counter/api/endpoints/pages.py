"""The handlers for what is the same on every node: the dashboard, and the API's description."""

from importlib import resources

from counter import __version__, dashboard
from counter.api.router import Needs, Request, Route
from counter.http.exchange import Response, json_response


def show_openapi(request: Request) -> Response:
    """GET /openapi.json: describe the API for client generators."""
    document = (resources.files("counter.api") / "openapi.json").read_bytes()
    return Response(document.replace(b"VERSION", __version__.encode()))


def index_route(routes: list[Route]) -> Route:
    """Return GET /, which sends browsers the dashboard, and other clients a list of the routes."""
    endpoints = [f"{route.method} {route.path}" for route in routes]

    def show_index(request: Request) -> Response:
        if "text/html" in request.http.headers.get("accept", ""):
            page, headers = dashboard.render()
            return Response(page, 200, dict(headers), "text/html; charset=utf-8")
        return json_response({"version": __version__, "endpoints": endpoints})

    return Route("GET /", show_index, Needs.NOTHING)
