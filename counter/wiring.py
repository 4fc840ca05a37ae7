"""Creates a node's components and connects them. Nothing here starts a thread."""

import ipaddress
import time
from collections.abc import Callable, Sequence

from counter import __version__
from counter.addresses import join_address, resolve
from counter.api.context import AppContext
from counter.api.router import Route, Router
from counter.config import Config
from counter.crdt.identifiers import new_replica
from counter.datafile.members import dump_members
from counter.datafile.writer import DataWriter
from counter.http.server import Server
from counter.lifecycle.handoff import Handoff
from counter.lifecycle.joining import JoinProgress
from counter.lifecycle.leaving import Drain
from counter.lifecycle.startup import Startup
from counter.membership.clocks import CheckedClock
from counter.membership.seeds import Seeds
from counter.monitoring.limit_warnings import LimitWarnings
from counter.monitoring.prometheus import RequestMetrics
from counter.reports.pacing import Pacer
from counter.rpc.client import Dispatcher, Handlers, Rejections, Rpc
from counter.rpc.gateway import PeerGateway
from counter.rpc.messages import Member, Piggyback
from counter.rpc.sessions import Transport
from counter.rpc.signing import Signer
from counter.security.credentials import Credentials
from counter.security.tokens import Tokens
from counter.store import CounterStore
from counter.sync.expiry import ExpirySweeper
from counter.sync.fresh_reads import PeerWaits
from counter.sync.table import SyncTable
from counter.threads import timing
from counter.threads.waiters import Waiters
from peers import Gossip, Listener, Peer, PeerTable
from replication import Replicator


class Cluster:
    """The components that deal with other nodes. The simulation runs this class too."""

    def __init__(
        self,
        config: Config,
        own: Member,
        store: CounterStore,
        waiters: Waiters,
        seeds: Seeds,
        transport: Transport,
        wall: timing.Clock,
    ) -> None:
        self._store = store
        self._waiters = waiters
        self.rejections = Rejections()
        rpc = Rpc(own.id, transport, self.rejections)

        # What this node knows.
        self.peers = peers = PeerTable(own, config.peer_timeout, timing.monotonic)
        self.sync = sync = SyncTable(store, peers, waiters)
        self.clock = CheckedClock(peers, wall, timing.monotonic)

        # The two protocols. Heartbeats carry what replication and the clock need to compare.
        listener = Listener(self._attach, self._receive, acknowledge=sync.record_acked_beat)
        self.gossip = gossip = Gossip(config, peers, seeds, rpc, listener)
        self.replicator = Replicator(config, store, peers, sync, rpc)

        # What builds on them.
        self.handoff = Handoff(store, rpc)
        progress = JoinProgress(config, store, peers, seeds, sync, self.rejections)
        self.startup = Startup(progress, self.clock, peers, sync, gossip, self.handoff, waiters)
        self.waits = PeerWaits(store, peers, seeds, sync, gossip, self.replicator, waiters)
        self._expiry = ExpirySweeper(store, peers, sync, self.clock)
        self._drain = Drain(config, peers, sync, gossip, self.handoff)

    def _attach(self, peer_id: str) -> Piggyback:
        return Piggyback(self.sync.own_status(peer_id), round(self.clock.wall(), 3))

    def _receive(self, peer: Peer, piggyback: Piggyback, asked_at: float | None) -> None:
        self.clock.record(peer, piggyback.wall_time, asked_at)
        self.sync.record_status(peer.id, piggyback.status)
        self.replicator.reconcile(peer)

    def sweep(self) -> None:
        """Check the clock, and free what is no longer needed. Call this periodically."""
        self.clock.check()
        self._waiters.notify()  # a peer that a request is waiting for may have died
        self.sync.sweep()
        self.replicator.sweep()
        if self.sync.has_caught_up:
            self._expiry.sweep()

    def leave(self) -> int:
        """Stop counting and leave. Return the number of increments that no peer has."""
        self.sync.is_stopping = True
        self._waiters.close()
        self._store.stop()
        return self._drain.run(self._store.vector())


class Components:
    """Everything that a node consists of. Creating it loads the data file and opens the port.

    Args:
        config: The node's options.
        public_routes: What clients may call.
        internal_routes: Returns what peers may call.

    Raises:
        DataFileError: The data file cannot be used.
        OSError: The address is not available.
        ValueError: A secret, token or certificate file cannot be used.
    """

    def __init__(
        self,
        config: Config,
        public_routes: Sequence[Route],
        internal_routes: Callable[[Cluster], Handlers],
    ) -> None:
        self._config = config
        signer = Signer(secrets=(), cluster=config.cluster)
        tokens = Tokens(config.token_file)
        self.credentials = Credentials(config, signer.replace, tokens.read)
        tls = self.credentials.certificates

        waiters = Waiters()
        store = CounterStore(config)
        # The whole file is loaded before the port opens, so no client sees partial counts.
        self.writer = DataWriter(config, store, waiters) if config.data else None
        self.server = Server(config.host, config.port, config.max_connections, tls)

        own = Member(new_replica(), _choose_address(config, self.server), __version__)
        seeds = Seeds(config.peers, own.id, resolve)
        self.transport = Transport(signer, tls, self.server.port, seeds.server_name)
        cluster = Cluster(config, own, store, waiters, seeds, self.transport, time.time)
        self.cluster = cluster

        self.app = AppContext(
            config=config,
            store=store,
            waiters=waiters,
            writer=self.writer,
            tokens=tokens,
            pacer=Pacer(lambda: store.accepted),
            peers=cluster.peers,
            replicator=cluster.replicator,
            waits=cluster.waits,
            clock=cluster.clock,
            startup=cluster.startup,
            traffic=self.transport.traffic,
            connections=self.server.connections,
            request_metrics=RequestMetrics(route.path for route in public_routes),
            limit_warnings=LimitWarnings(time.monotonic),
        )
        dispatcher = Dispatcher(own.id, internal_routes(cluster))
        gateway = PeerGateway(config, signer, dispatcher, cluster.rejections, self.app.traffic)
        self.router = Router(self.app, public_routes, gateway, self.server.host)

    def save_members(self) -> None:
        """Have the member list saved in the data file, if there is one."""
        if self.writer:
            members = dump_members(self.app.peers, self._config.peer_timeout, time.time())
            self.writer.set_metadata(members)


def _choose_address(config: Config, server: Server) -> str:
    """Return the address to advertise, or an empty string if it has to be learned later."""
    if config.advertise:
        return config.advertise
    if ipaddress.ip_address(server.host).is_unspecified:
        return ""  # the node listens on all interfaces
    return join_address(server.host, server.port)
