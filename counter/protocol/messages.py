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

Id = Annotated[str, REPLICA.fullmatch]  # of a node or a replica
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
    """An entry in a member list."""

    id: Id  # identifies one process; a restarted node is a new member
    address: Address  # empty until a node that listens on all interfaces has been contacted
    incarnation: Natural = 1  # the member increments it to refute a suspicion
    state: State = State.ALIVE
    down_s: Natural = 0  # time since it died or left, so that all nodes forget it together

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
    """What a node has applied, and therefore where its next page should start."""

    vector: dict[Id, Natural]  # in response to a push, only the replicas that were pushed
    partial: dict[Id, Natural]  # how far each multi-page delta has been received
    busy: list[Id]  # replicas that another transfer is already delivering
    log_position: Natural  # how much of the other node's cancellation log has been received
    log_digest: Label  # of the node's own cancellations
    stamp: Natural  # of the last page that was applied; see sync.Stamps
    phase: Phase


@dataclass(frozen=True)
class Page:
    """A bounded part of the changes that another node is missing."""

    cancellations: list[Cancellation]
    deltas: list[Delta]
    log_start: Natural  # the page covers this range of the sender's cancellation log
    log_end: Natural
    log_has_more: bool
    stamps: list[Natural]  # only if the sender's own increments are included; see sync.Stamps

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
    has_unreached_seeds: bool  # their ids are unknown, so `peers` cannot list them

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
    horizon: Seconds  # as in PushRequest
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
    """A request or response together with its addressing; see rpc.py."""

    sender: Id
    receiver: Label  # empty in a HelloRequest and in responses
    number: Natural  # of the request; in a response, the highest number seen so far
    message: Any  # None in the response to a request that was misdirected or stale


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
