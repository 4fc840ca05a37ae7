"""Handlers that describe the node: its peers, its health and its time."""

from collections.abc import Callable
from dataclasses import asdict, dataclass

from counter import __version__
from counter.api.parameters import check_name
from counter.api.readiness import Readiness
from counter.api.reads import describe_counter
from counter.api.router import Request
from counter.datafile.writer import DataWriter
from counter.http.messages import HttpError, Response, json_response
from counter.membership.clocks import CheckedClock
from counter.membership.view import Peer, PeerView
from counter.monitoring.limit_warnings import LimitWarnings
from counter.security.tokens import Needs
from counter.store import CounterStore
from counter.sync.table import SyncTable
from counter.threads import timing


@dataclass(frozen=True)
class NodeStatus:
    """The handlers, and the components that they report on."""

    cluster_name: str
    store: CounterStore
    writer: DataWriter | None
    peers: PeerView
    forget: Callable[[str], bool]  # takes a dead peer's id
    sync: SyncTable
    clock: CheckedClock
    readiness: Readiness
    limit_warnings: LimitWarnings

    def show_peers(self, request: Request) -> Response:
        """GET /peers: describe this node and its peers, optionally with one counter's value."""
        query = request.query
        data = None
        if self.writer is not None:
            data = self.writer.status()._asdict()
        own = self.peers.own
        description = {
            "id": own.id,
            "address": own.address,
            "uptime_s": round(self.readiness.uptime_s(), 1),
            "version": __version__,
            "cluster": self.cluster_name,
            "data": data,
            "limit_warnings": [asdict(warning) for warning in self.limit_warnings.recent()],
        }
        if self.peers.known():  # start-up scripts often poll this instead of /readyz
            self.readiness.is_joining()  # waits for a new node
        peers = [self._describe_peer(peer) for peer in self.peers.known()]
        fields: dict[str, object] = {"self": description, "peers": peers}
        if "count" in query:
            check_name(query["count"])
            request.grant.check(Needs.READ, query["count"])
            counter = describe_counter(query["count"], self.store, self.readiness)
            fields |= {key: counter[key] for key in ("count", "joining") if key in counter}
        return json_response(fields)

    def _describe_peer(self, peer: Peer) -> dict[str, object]:
        """Return a peer's entry in GET /peers."""
        return {
            "id": peer.id,
            "address": peer.address,
            "state": peer.state.value,
            "reachable": peer.is_reachable,
            "silent_s": round(timing.monotonic() - peer.heard_at, 3),
            "unconfirmed": self.sync.count_unacked(peer.id) if peer.is_active else None,
            "version": peer.member.version or None,
            "skew_s": round(self.clock.skew(peer.id), 3),
        }

    def forget_peer(self, request: Request) -> Response:
        """POST /peers/ID/forget: treat a dead peer as if it had left."""
        if not self.forget(request.name):
            raise HttpError(404, "no dead peer has this id; GET /peers lists them")
        return json_response({"id": request.name, "state": "left"})

    def show_permissions(self, request: Request) -> Response:
        """GET /permissions: list the prefixes that the caller may read, write and count."""
        grant = request.grant
        return json_response({"read": grant.read, "write": grant.write, "count": grant.count})

    def check_health(self, request: Request) -> Response:
        """GET /healthz: report that the process is alive."""
        return json_response({"status": "alive"})

    def check_readiness(self, request: Request) -> Response:
        """GET /readyz: report whether the node has caught up and trusts its clock."""
        self.readiness.require_ready()
        fields: dict[str, object] = {"status": "ready", "alone": not self.peers.known()}
        if self.writer is not None:
            fields["data"] = "ok" if self.writer.status().ok else "failing"
        return json_response(fields)

    def show_time(self, request: Request) -> Response:
        """GET /time: return the node's clock, for clients that timestamp their increments."""
        self.readiness.require_trusted_clock()
        return json_response({"time": round(self.readiness.now(), 3)})
