"""Write concerns: what a write waits for before the node responds.

By default, a node responds as soon as it has applied a write in memory, and replicates and saves
the write in the background. A crash can therefore lose an acknowledged write. A client can trade
latency for safety, much as with Kafka's `acks`:

    acks=2          Wait until two nodes have the write, counting this node.
    durable=true    Wait until the write is in this node's data file.
    strict=true     Apply the write under a cluster-wide lock (see cluster/mutex.py), so that ?max
                    holds across all nodes' strict writes. Then wait for a second copy.
    timeout=0.5     Wait for at most this many seconds. The default is 5. A joining node may first
                    hold the write for up to 2 seconds; see readiness.py. A large write may first
                    queue for half of this time; see node/admission.py.

If the wait for copies or for the disk times out, the write is not undone. The response then has the
status 202 instead of 200, and says what was achieved, such as {"acks": 1}.

A caller behind a proxy cannot tell whether there is a second node, and acks=2 would always time out
at a standalone node. So a durable write may have the header `Prefer: acks=2` instead of ?acks. It
then waits up to 0.2 seconds for a copy on a healthy peer, and gets a 200 even without that copy, as
in MySQL's semisynchronous replication.

Resets also wait by default, because unlike increments they do not commute. Suppose that a caller
sets a counter to 50 at node A, and then to 0 at node B. If B had not yet seen the 50, its reset
would not erase it, and the count would end at 50. So A responds once its healthy peers have the
reset, or after 0.1 seconds at most. An explicit acks=1 skips that wait.
"""

from dataclasses import dataclass, replace

from counter.api.router import Request
from counter.crdt.table import WriteId
from counter.errors import Reason, Rejected
from counter.node.barriers import broadcast, try_to_copy, wait_for_acks
from counter.node.node import Node

CONCERN_PARAMETERS = ("acks", "durable", "strict", "timeout")
MAX_ACKS = 1000


@dataclass(frozen=True)
class WriteConcern:
    """The parameters above, and the monotonic time at which their request was received.

    `prefers_copy` stands for the header. `is_broadcast` is true for a reset that waits for all
    healthy peers.
    """

    acks: int | None
    prefers_copy: bool
    is_durable: bool
    is_strict: bool
    is_broadcast: bool
    timeout_s: float
    received_at: float

    @property
    def needs_peer(self) -> bool:
        """Whether ?acks asks for a copy on another node."""
        return self.acks is not None and self.acks > 1

    @property
    def deadline(self) -> float:
        """The monotonic time at which a strict write stops waiting, for the lock or for copies."""
        return self.received_at + self.timeout_s

    def has_timed_out(self, now: float) -> bool:
        """Return whether the deadline has passed. timeout=0 means "do not wait", not "fail"."""
        return self.timeout_s > 0 and now > self.deadline


@dataclass(frozen=True)
class Confirmation:
    """The outcome of waiting for a write concern.

    Attributes:
        fields: The fields for the response, such as {"acks": 2, "durable": True}.
        is_met: Whether the concern was fully satisfied before the timeout.
    """

    fields: dict[str, int]
    is_met: bool


def parse(node: Node, request: Request, *, is_reset: bool = False) -> WriteConcern | None:
    """Return what a write waits for, or None if it waits for nothing.

    Raises:
        Rejected: A parameter is malformed, or ?durable is given on a node without --data.
    """
    query = request.query
    has_parameters = query and query.has_any(CONCERN_PARAMETERS)
    if not has_parameters and not is_reset:
        return None
    acks = query.integer("acks", low=1, high=MAX_ACKS)
    is_durable = query.flag("durable")
    if is_durable and node.data_file is None:
        raise Rejected(Reason.NO_DATA_FILE, "durable=true requires a node with --data")
    return WriteConcern(
        acks=acks,
        prefers_copy=is_durable and request.prefers("acks", "2"),
        is_durable=is_durable,
        is_strict=query.flag("strict"),
        is_broadcast=is_reset and acks != 1,
        timeout_s=query.timeout() if is_reset else query.timeout("acks", "durable", "strict"),
        received_at=node.clock.monotonic(),
    )


def wait(node: Node, write_id: WriteId | None, concern: WriteConcern | None) -> Confirmation | None:
    """Wait until a write that has already been applied meets `concern`, or until the timeout.

    Returns:
        The outcome, or None if there is nothing to wait for: either the request has no write
        concern, or it was a dry run, which has no `write_id`.
    """
    if concern is None or write_id is None:
        return None
    timeout_s = concern.timeout_s
    if concern.is_strict:
        timeout_s = concern.deadline - node.clock.monotonic()  # The lock has used part of it.
        concern = _with_second_copy(node, concern)
    deadline = node.clock.monotonic() + timeout_s
    data_file = node.data_file if concern.is_durable else None
    if data_file:
        data_file.request_save()  # Start saving now, in parallel with the wait for acks.
    if concern.is_broadcast:
        broadcast(node.cluster, node.replicator, write_id, timeout_s)

    fields: dict[str, int] = {}
    is_met = True
    if concern.acks is not None:
        remaining_s = deadline - node.clock.monotonic()
        acks = wait_for_acks(node.cluster, node.replicator, write_id, concern.acks, remaining_s)
        fields["acks"] = acks
        is_met = acks >= concern.acks
    elif concern.prefers_copy:
        try_to_copy(node.cluster, node.replicator, write_id, deadline - node.clock.monotonic())

    if data_file:
        remaining_s = deadline - node.clock.monotonic()
        is_saved = data_file.wait_until_saved(write_id, remaining_s)
        fields["durable"] = is_saved
        is_met = is_met and is_saved
    return Confirmation(fields, is_met)


def _with_second_copy(node: Node, concern: WriteConcern) -> WriteConcern:
    """Extend a strict write's concern to a peer or, on a standalone node, to the data file if any.

    Suppose that a strict write sells the last seat. If only this node's memory had the write, a
    crash after the 200 would lose it, and the seat could be sold again.
    """
    if node.cluster.peers.current():
        return replace(concern, acks=max(2, concern.acks or 1))
    return replace(concern, is_durable=node.data_file is not None)
