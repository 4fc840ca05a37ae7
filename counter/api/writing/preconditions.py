"""Checks that this node can accept a write in its current state.

A node that is still joining may lack counts, and one whose clock is off may choose the wrong
window. Such a node rejects the writes that it could get wrong, so that the client tries another
node. api/readiness.py describes these states.
"""

from counter.api import readiness
from counter.api.writing import idempotency
from counter.api.writing.write_concerns import WriteConcern
from counter.errors import Reason, Rejected
from counter.model.names import PLAIN
from counter.node.joining import JoinState
from counter.node.node import Node
from counter.store.operations import Action, Write

CATCHING_UP_STATES = (
    JoinState.PEER_TOO_OLD,
    JoinState.FETCHING,
    JoinState.SAVING,
    JoinState.MEETING_PEERS,
)


def admit(node: Node, write: Write, concern: WriteConcern | None = None) -> None:
    """Check that this node can accept a write now. This may wait briefly for the node to join.

    Raises:
        Rejected: This node is joining or its clock is off, or Idempotency-Time is in the future.
    """
    if not readiness.wait_for_join(node):
        # A node that has not found its cluster stays available for simple increments. One that has
        # found it may be about to receive a recycled writer id. A write now would generate a new id
        # instead, and each additional id costs memory; see crdt/writer_ids.py.
        has_found_cluster = node.joiner.state in CATCHING_UP_STATES
        if has_found_cluster or _depends_on_counts(write):
            raise Rejected(Reason.NOT_READY, readiness.CATCHING_UP)
        if concern and concern.needs_peer and not node.cluster.peers.listed():
            # The seeds may refuse this node, for example for its --time-zone. The write would get a
            # 202, and be repeated at another node. Once this node had been corrected, both copies
            # would count if they had fallen on different days, or if their key had expired.
            raise Rejected(Reason.NOT_READY, node.joiner.describe())

    if _depends_on_time(write):
        readiness.require_clock(node)
    if write.idempotency_key:
        idempotency.check_sent_at(write.idempotency_key, node.clock.time())


def _depends_on_counts(write: Write) -> bool:
    if write.action is not Action.INCREMENT:
        return True
    return any(entry.bounds or entry.member for entry in write.entries)


def _depends_on_time(write: Write) -> bool:
    for entry in write.entries:
        if entry.name.width is not PLAIN:
            return True
    return write.idempotency_key is not None
