"""What a request can wait for. By default, it waits for nothing.

A write concern    ?acks=2        until two nodes have the write
                   ?durable=true  until it is on this node's disk
A read concern     ?after=ID      until this node has that write
                   ?fresh=true    until this node has everything that its peers have
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from counter.api.params import Query
from counter.api.router import Request
from counter.cluster.lifecycle import Lifecycle, Replication
from counter.cluster.membership import PeerView
from counter.crdt.table import Vector, WriteId
from counter.disk.datafile import DataFile
from counter.errors import Invalid, Reason, Rejected
from counter.process.system import Clock
from counter.process.threads import Progress

# The query parameters for each.
CONFIRMATION = ("acks", "durable", "timeout")
FRESHNESS = ("after", "fresh", "timeout")

MAX_ACKS = 1000


@dataclass(frozen=True)
class WriteConcern:
    """What a write waits for before it is confirmed."""

    acks: int | None
    is_durable: bool
    timeout_s: float


@dataclass(frozen=True)
class Confirmation:
    """Whether a write got all that it waited for, and the fields that tell the client."""

    is_complete: bool = True
    fields: Mapping[str, object] = field(default_factory=dict)


CONFIRMED_AT_ONCE = Confirmation()


@dataclass(frozen=True)
class Confirmations:
    """Lets writes wait for other nodes, and for the data file if there is one. Thread-safe."""

    replicator: Replication
    data_file: DataFile | None
    clock: Clock

    def parse(self, query: Query) -> WriteConcern | None:
        """Return the write concern in a query, if it has one. Raises Invalid."""
        if not query or query.keys().isdisjoint(CONFIRMATION):
            return None
        is_durable = query.flag("durable")
        if is_durable and self.data_file is None:
            raise Invalid("durable=true requires a node with --data")
        return WriteConcern(
            acks=query.integer("acks", low=1, high=MAX_ACKS),
            is_durable=is_durable,
            timeout_s=query.timeout("acks", "durable"),
        )

    def wait(self, concern: WriteConcern | None, write_id: WriteId) -> Confirmation:
        """Wait until a write is stored where the client asked, or until the timeout."""
        if concern is None:
            return CONFIRMED_AT_ONCE
        deadline = self.clock.monotonic() + concern.timeout_s
        fields: dict[str, object] = {}
        is_replicated = is_saved = True
        if concern.acks:
            acks = self.replicator.wait_for_acks(write_id, concern.acks, concern.timeout_s)
            fields["acks"] = acks
            is_replicated = acks >= concern.acks
        if concern.is_durable and self.data_file:
            is_saved = self.data_file.wait_until_saved(write_id, deadline - self.clock.monotonic())
            fields["durable"] = is_saved
        return Confirmation(is_complete=is_replicated and is_saved, fields=fields)


@dataclass(frozen=True)
class ReadBarrier:
    """Lets reads wait for the writes of other nodes. Thread-safe."""

    own_vector: Callable[[], Vector]
    silent_seeds: Callable[[], Mapping[str, Exception]]
    peers: PeerView
    replicator: Replication
    lifecycle: Lifecycle
    progress: Progress
    clock: Clock

    def wait(self, request: Request) -> dict[str, object]:
        """Wait as ?after and ?fresh ask, and return the fields that say how complete a read is.

        Raises:
            Rejected: A write or a peer did not arrive in time, or this node is still joining.
        """
        query = request.query
        fresh = query.choice("fresh", "false", "true", "active")
        deadline = self.clock.monotonic() + query.timeout("after", "fresh")
        if "after" in query or fresh != "false":
            request.grant.require(not request.grant.is_anonymous, "wait for other nodes")
        if "after" in query:
            self._wait_for_writes(query["after"], deadline)
        if fresh != "false":
            return {"nodes": self._pull(deadline, skip_dead=fresh == "active")}
        return {"joining": True} if self.lifecycle.is_joining() else {}

    def _wait_for_writes(self, text: str, deadline: float) -> None:
        parts = text.split(",")
        ids = [write_id for part in parts if (write_id := WriteId.parse(part))]
        if len(ids) < len(parts):
            raise Invalid("after must be the ids of increments, separated by commas")

        def find_missing() -> list[WriteId]:
            return [write_id for write_id in ids if not write_id.is_in(self.own_vector())]

        lifecycle, timeout_s = self.lifecycle, deadline - self.clock.monotonic()
        self.progress.wait_until(lambda: lifecycle.is_stopping or not find_missing(), timeout_s)
        if missing := find_missing():
            reason = Reason.STOPPING if lifecycle.is_stopping else Reason.NOT_ARRIVED
            raise Rejected(reason, f"increment {missing[0]} has not arrived in time")

    def _pull(self, deadline: float, *, skip_dead: bool) -> int:
        """Fetch what the peers have, and return how many nodes that covers."""
        self.lifecycle.require_joined()
        members = {peer.id for peer in self.peers.known()}
        peers = self.peers.active() if skip_dead else self.peers.known()
        missing = [peer.address for peer in peers if not peer.is_active]
        if not members and not self.peers.has_full_copy and not skip_dead:  # it has met nobody
            missing = list(self.silent_seeds())
        if missing:
            detail = f"{', '.join(missing)} may be counting out of reach; fresh=active does without"
            raise Rejected(Reason.PEERS_DEAD, detail)
        if late := self.replicator.pull_from(peers, deadline - self.clock.monotonic()):
            addresses = ", ".join(peer.address for peer in late)
            detail = f"{len(late)} of {len(peers)} peers did not respond in time: {addresses}"
            raise Rejected(Reason.PEERS_LATE, detail)
        if {peer.id for peer in self.peers.known()} != members:
            return self._pull(deadline, skip_dead=skip_dead)  # a peer may have moved its counts
        return 1 + len(peers)
