"""The peer protocol: one request type and one response type per internal endpoint.

Every request is safe to repeat, which is what allows urllib3 to retry it. The type
annotations double as the schema that codec.py enforces on incoming messages.
"""

import re
from dataclasses import dataclass
from enum import Enum, IntEnum
from typing import Annotated, Any, Generic, TypeVar

from counter.crdt.changes import Cancellation, Delta
from counter.crdt.identifiers import MAX_SEQUENCE, REPLICA
from counter.runtime.addresses import parse_address

MAX_MESSAGE_BYTES = 4_000_000
MAX_INCARNATION = MAX_SEQUENCE

Id = Annotated[str, REPLICA.fullmatch]  # node ids have the same format as replica ids
Address = Annotated[str, lambda text: not text or parse_address(text) == text]
Label = Annotated[str, re.compile("[!-~]{0,40}").fullmatch]
Natural = Annotated[int, lambda number: 0 <= number <= MAX_SEQUENCE]
Seconds = Annotated[float, lambda seconds: 0 <= seconds < 1e11]

ResponseT = TypeVar("ResponseT")


class Request(Generic[ResponseT]):
    """Base class of requests, parameterized by the type of their response."""


@dataclass(frozen=True)
class Empty:
    """A response that only confirms delivery."""


@dataclass(frozen=True)
class HelloRequest(Request[Empty]):
    """Ask for the id of the node at an address, which the response's envelope contains."""


# Membership.


class State(IntEnum):
    """The state of a member. At the same incarnation, the greater state wins."""

    ALIVE = 0
    SUSPECT = 1
    DEAD = 2
    LEFT = 3


@dataclass(frozen=True)
class Member:
    """An entry in a member list.

    Attributes:
        id: Identifies one process, so a restarted node is a new member.
        address: The advertised HOST:PORT. It is empty until a node that listens on all
            interfaces has learned its address from its first contact with a peer.
        incarnation: A number that the member increments to refute a suspicion.
        state: The member's state, according to the node that sent the list.
        down_s: The time since the member died or left, so that all nodes remove it together.
    """

    id: Id
    address: Address
    incarnation: Natural = 1
    state: State = State.ALIVE
    down_s: Natural = 0

    def supersedes(self, other: "Member") -> bool:
        """Return whether this entry is more recent than another for the same member."""
        return (self.incarnation, self.state) > (other.incarnation, other.state)


@dataclass(frozen=True)
class JoinResponse:
    """The receiver's member list after the merge, its wall clock and its version."""

    members: list[Member]
    wall_time: Seconds
    version: Label


@dataclass(frozen=True)
class JoinRequest(Request[JoinResponse]):
    """Exchange member lists. Each list includes the node that sends it."""

    members: list[Member]
    receiver_address: Address  # the address that the sender dialed


@dataclass(frozen=True)
class HeartbeatResponse:
    """Digests that reveal whether two nodes are in sync, a wall clock and a version."""

    members_digest: Label
    counts_digest: Label
    wall_time: Seconds
    version: Label


@dataclass(frozen=True)
class HeartbeatRequest(Request[HeartbeatResponse]):
    """Check that a peer is alive."""


# Replication.


class Phase(Enum):
    """Where a node is in its life cycle."""

    JOINING = "joining"
    READY = "ready"
    STOPPING = "stopping"


@dataclass(frozen=True)
class Ack:
    """What a node has applied, which tells its peer where to start the next page.

    Attributes:
        vector: The node's version vector. The ack of a push lists only the pushed replicas.
        partial: For each multi-page delta in progress, the last sequence received.
        busy: The replicas to skip, because another transfer is already delivering them.
        log_position: How much of the peer's cancellation log the node has received.
        log_digest: A hash of the node's own cancellation log.
        stamp: The stamp of the last page that the node applied. A peer that never issued this
            stamp learns that it has been cloned or restored; see cluster.sync.Stamps.
        phase: Whether the node is joining, ready or stopping.
    """

    vector: dict[Id, Natural]
    partial: dict[Id, Natural]
    busy: list[Id]
    log_position: Natural
    log_digest: Label
    stamp: Natural
    phase: Phase


@dataclass(frozen=True)
class Page:
    """A bounded part of the changes that another node is missing.

    Attributes:
        cancellations: The part of the sender's cancellation log from `log_start` to `log_end`.
        deltas: At most one delta per replica. Empty while `log_has_more` is true.
        log_has_more: Whether the sender's cancellation log continues after `log_end`.
        stamps: The sender's most recent stamps, ending with the one for this page. Empty unless
            the page contains the sender's own increments; see cluster.sync.Stamps.
    """

    cancellations: list[Cancellation]
    deltas: list[Delta]
    log_start: Natural
    log_end: Natural
    log_has_more: bool
    stamps: list[Natural]

    @property
    def is_empty(self) -> bool:
        """Whether the page contains no changes."""
        return not self.cancellations and not self.deltas

    @property
    def is_partial(self) -> bool:
        """Whether the page ends in the middle of a longer transfer."""
        return self.log_has_more or any(delta.page_end < delta.through for delta in self.deltas)


@dataclass(frozen=True)
class PushRequest(Request[Ack]):
    """Deliver changes that the receiver has not acknowledged."""

    page: Page
    horizon: Seconds  # the sender's expiry horizon; see cluster/clocks.py


@dataclass(frozen=True)
class Backlog:
    """What a node still has to pull before it has the cluster's counts."""

    peers: dict[Id, Address]
    has_unreached_seeds: bool  # `peers` cannot list those seeds, as their ids are unknown

    @property
    def is_empty(self) -> bool:
        """Whether the node has caught up."""
        return not self.peers and not self.has_unreached_seeds


NO_BACKLOG = Backlog({}, has_unreached_seeds=False)


@dataclass(frozen=True)
class PullResponse:
    """The next page of changes, and what the responding node has applied itself."""

    page: Page
    ack: Ack
    released: dict[Id, Natural]  # a replica for the requester to adopt, with its last sequence
    horizon: Seconds  # the responding node's expiry horizon
    backlog: Backlog


@dataclass(frozen=True)
class PullRequest(Request[PullResponse]):
    """Ask for the changes that follow `ack`."""

    ack: Ack
    wants_replica: bool  # the sender has just started and could adopt a released replica


@dataclass(frozen=True)
class HandoffRequest(Request[Empty]):
    """Pass on the replicas of a node that is shutting down, so that they can be reused."""

    released: dict[Id, Natural]


@dataclass(frozen=True)
class Envelope:
    """A request or response together with its addressing; see rpc.py.

    Attributes:
        sender: The sender's node id.
        receiver: The node id that a request is meant for. Empty in a HelloRequest, which any
            node may respond to, and in responses.
        number: The request number. In a response, the highest number seen from the caller.
        message: The request or response. None if the receiver declined the request because it
            was stale, was meant for another node, or revealed that the receiver is a fork.
    """

    sender: Id
    receiver: Label
    number: Natural
    message: Any


@dataclass(frozen=True)
class Endpoint:
    """An internal HTTP endpoint and its message types."""

    path: str
    request_type: type
    response_type: type


ENDPOINTS = (
    Endpoint("/internal/hello", HelloRequest, Empty),
    Endpoint("/internal/join", JoinRequest, JoinResponse),
    Endpoint("/internal/heartbeat", HeartbeatRequest, HeartbeatResponse),
    Endpoint("/internal/push", PushRequest, Ack),
    Endpoint("/internal/pull", PullRequest, PullResponse),
    Endpoint("/internal/handoff", HandoffRequest, Empty),
)
ENDPOINT_FOR = {endpoint.request_type: endpoint for endpoint in ENDPOINTS}
