"""The handlers that describe the node itself: its peers, its health, its time and its pages."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from importlib import resources

from counter import __version__, dashboard
from counter.api.monitor import Monitor
from counter.api.reads import Reader
from counter.api.router import Needs, Request, Route
from counter.cluster.lifecycle import Lifecycle
from counter.cluster.membership import Peer, PeerState, PeerView
from counter.config import Config
from counter.disk.datafile import DataFile
from counter.errors import Reason, Rejected
from counter.http.exchange import Response, json_response
from counter.model.names import parse_name
from counter.store.store import Store


@dataclass(frozen=True)
class Status:
    """The handlers that report on the cluster."""

    config: Config
    store: Store
    peers: PeerView
    forget: Callable[[Peer], None]
    lifecycle: Lifecycle
    data_file: DataFile | None
    monitor: Monitor
    reader: Reader

    def check_readiness(self, request: Request) -> Response:
        """GET /readyz: report whether the node has caught up and trusts its clock."""
        self.lifecycle.require_ready()
        body = {"status": "ready", "alone": not self.peers.known()}
        if self.data_file:  # a node whose disk fails stays ready, and counts in memory
            body["data"] = "failing" if self.data_file.error else "ok"
        return json_response(body)

    def show_peers(self, request: Request) -> Response:
        """GET /peers: describe this node and its peers, optionally with one counter's value."""
        fields: dict[str, object] = {}
        if "count" in request.query:
            name = parse_name(request.query["count"])
            request.grant.require(request.grant.may_read(name), f"read {name.text}")
            if self.lifecycle.is_joining():
                fields["joining"] = True
            fields["count"] = self.reader.describe(name)["count"]
        peers = [self._describe_peer(peer) for peer in self.peers.known()]
        return json_response({"self": self._describe_self(), **fields, "peers": peers})

    def forget_peer(self, request: Request) -> Response:
        """POST /peers/ID/forget: treat a dead peer as if it had left."""
        request.grant.require("" in request.grant.write, "forget a peer")
        peer = self.peers.get(request.id)
        if peer is None or peer.state is not PeerState.DEAD:
            raise Rejected(Reason.NOT_FOUND, "no dead peer has this id; GET /peers lists them")
        self.forget(peer)
        return json_response({"id": request.id, "state": "left"})

    def _describe_self(self) -> dict[str, object]:
        own = self.peers.own
        return {
            "id": own.id,
            "address": own.address,
            "uptime_s": round(self.lifecycle.uptime_s, 1),
            "version": __version__,
            "cluster": self.config.cluster,
            "time_zone": self.config.time_zone,
            "data": self.data_file.status() if self.data_file else None,
            "problems": list(self._find_problems()),
        }

    def _describe_peer(self, peer: Peer) -> dict[str, object]:
        unconfirmed = self.store.ownership.estimate_unconfirmed(peer.vector)
        return {
            "id": peer.id,
            "address": peer.address,
            "state": peer.state.value,
            "reachable": peer.is_reachable,
            "silent_s": round(self.peers.silent_s(peer), 3),
            "unconfirmed": unconfirmed if peer.is_active else None,
            "version": peer.member.version,
            "skew_s": round(peer.skew_s, 3),
        }

    def _find_problems(self) -> Iterator[str]:
        """Yield what an operator should look into, in words that follow the node's address."""
        try:
            self.lifecycle.require_ready()
        except Rejected as rejected:
            yield f"is not ready: {rejected.detail}"
        for peer in self.peers.known():
            if not peer.is_active:
                yield f"cannot reach {peer.address}"
            elif peer.member.version != __version__:
                yield f"runs {__version__}, but {peer.address} runs {peer.member.version}"
        if self.data_file and self.data_file.error:
            yield f"cannot write its data file: {self.data_file.error}"
        for detail in self.monitor.limit_warnings().values():
            yield f"is rejecting writes: {detail}"


def check_health(request: Request) -> Response:
    """GET /healthz: report that the process is alive."""
    return json_response({"status": "alive"})


def show_time(reader: Reader, request: Request) -> Response:
    """GET /time: return the node's clock, as Unix time and as local time in its zone."""
    reader.lifecycle.require_clock()
    now, calendar = reader.clock.time(), reader.calendar
    local = calendar.format_time(int(now))
    return json_response({"time": round(now, 3), "local": local, "time_zone": str(calendar.zone)})


def show_permissions(request: Request) -> Response:
    """GET /permissions: list the prefixes that the caller may read, write and count."""
    grant = request.grant
    return json_response({"read": grant.read, "write": grant.write, "count": grant.count})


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
