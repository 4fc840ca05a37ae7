"""The handlers that tell a client how to use this node: its routes, its time and permissions."""

from dataclasses import dataclass
from importlib import resources

from counter import __version__, dashboard
from counter.api.router import Request
from counter.http.exchange import Response, json_response
from counter.model.windows import Calendar
from counter.node.readiness import Readiness
from counter.process.system import Clock


def show_index(endpoints: list[str], request: Request) -> Response:
    """GET /: return the dashboard to a browser, and the list of endpoints to any other client."""
    if "text/html" in request.http.headers.get("accept", ""):
        page, headers = dashboard.render()
        return Response(page, headers=headers, content_type="text/html; charset=utf-8")
    return json_response({"version": __version__, "endpoints": endpoints})


def show_openapi(request: Request) -> Response:
    """GET /openapi.json: describe the API for client generators."""
    document = (resources.files("counter.api") / "openapi.json").read_bytes()
    return Response(document.replace(b"VERSION", __version__.encode()))


def show_permissions(request: Request) -> Response:
    """GET /permissions: list the prefixes that the caller may read, write and count."""
    grant = request.grant
    return json_response({"read": grant.read, "write": grant.write, "count": grant.count})


@dataclass(frozen=True, kw_only=True)
class TimeApi:
    """The handler that lets a client see which windows are current."""

    calendar: Calendar
    clock: Clock
    readiness: Readiness

    def show_time(self, request: Request) -> Response:
        """GET /time: return this node's clock, as Unix time and as local time in its time zone."""
        self.readiness.require_clock()
        now = self.clock.time()
        fields = {
            "time": round(now, 3),
            "local": self.calendar.format_time(int(now)),
            "time_zone": str(self.calendar.zone),
        }
        return json_response(fields)
