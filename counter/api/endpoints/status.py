"""Handlers that describe the node: peers, health checks, the index and the dashboard."""

from dataclasses import asdict
from importlib import resources

from counter import __version__, dashboard
from counter.api.context import (
    AppContext,
    Request,
    json_response,
    reject_doubted_clock,
    wait_for_startup,
)
from counter.api.counts import describe_counter
from counter.api.parameters import check_name
from counter.http.messages import HttpError, Response, stopping
from counter.security.tokens import Needs
from peers import Peer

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


def show_peers(request: Request) -> Response:
    """GET /peers: describe this node and its peers, optionally with one counter's value."""
    app, query = request.app, request.query
    data = None
    if app.writer is not None:
        data = app.writer.status()._asdict()
    own = app.peers.own
    description = {
        "id": own.id,
        "address": own.address,
        "uptime_s": round(app.startup.uptime_s(), 1),
        "version": __version__,
        "cluster": app.config.cluster,
        "data": data,
        "limit_warnings": [asdict(warning) for warning in app.limit_warnings.recent()],
    }
    if app.peers.known():  # start-up scripts often poll this instead of /readyz
        wait_for_startup(app, app.startup.has_caught_up)
    peers = [describe_peer(app, peer) for peer in app.peers.known()]
    fields: dict[str, object] = {"self": description, "peers": peers}
    if "count" in query:
        check_name(query["count"])
        request.grant.check(Needs.READ, query["count"])
        counter = describe_counter(app, query["count"], period=None)
        fields |= {key: counter[key] for key in ("count", "joining") if key in counter}
    return json_response(fields)


def describe_peer(app: AppContext, peer: Peer) -> dict[str, object]:
    """Return a peer's entry in GET /peers."""
    return {
        "id": peer.id,
        "address": peer.address,
        "state": peer.state.value,
        "reachable": peer.is_reachable,
        "silent_s": round(app.clock.monotonic() - peer.heard_at, 3),
        "unconfirmed": app.waits.count_unacked(peer.id) if peer.is_active else None,
        "version": peer.member.version or None,
        "skew_s": round(app.clock.skew(peer.id), 3),
    }


def forget_peer(request: Request) -> Response:
    """POST /peers/ID/forget: treat a dead peer as if it had left."""
    if not request.app.peers.forget(request.name):
        raise HttpError(404, "no dead peer has this id; GET /peers lists them")
    return json_response({"id": request.name, "state": "left"})


def show_permissions(request: Request) -> Response:
    """GET /permissions: list the prefixes that the caller may read, write and count."""
    grant = request.grant
    return json_response({"read": grant.read, "write": grant.write, "count": grant.count})


def check_health(request: Request) -> Response:
    """GET /healthz: report that the process is alive."""
    return json_response({"status": "alive"})


def check_readiness(request: Request) -> Response:
    """GET /readyz: report whether the node has caught up with the cluster and trusts its clock."""
    app = request.app
    startup, clock = app.startup, app.clock
    is_ready = wait_for_startup(app, lambda: startup.has_caught_up() and clock.is_trusted())
    if app.waiters.is_closed:
        raise stopping()
    if not is_ready:
        reject_doubted_clock(app)
        reason = "too few members have confirmed its clock"
        if not startup.has_caught_up():
            reason = startup.obstacle
        raise HttpError(503, f"this node is not ready: {reason}", problem_type="not-ready")
    fields: dict[str, object] = {"status": "ready", "alone": not app.peers.known()}
    if app.writer is not None:
        fields["data"] = "ok" if app.writer.status().ok else "failing"
    return json_response(fields)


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
