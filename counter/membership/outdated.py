"""The members in a data file that has not been used for days.

A node stops on Friday with A and B in its data file, and starts again on Monday. Both entries are
over a day old, and there are two possibilities:

- The cluster kept running, and A left on Saturday. Nobody must start to wait for A again.
- The whole cluster was off. A is about to start, and may have counts that this node lacks.

So the node lists A and B as dead for another day, while other nodes ignore the old entries. If it
meets a node that has already caught up, it removes those that are not on that node's list.
"""

from dataclasses import replace

from counter.membership.view import REMOVE_AFTER_S, Peer
from counter.rpc.messages import Heartbeat


def with_reprieve(peer: Peer, now: float) -> Peer:
    """Return a peer from the data file, with another day if it would be removed at once."""
    return replace(peer, remove_at=now + REMOVE_AFTER_S) if peer.remove_at <= now else peer


def is_outdated(peer: Peer, first_heartbeat: Heartbeat, now: float) -> bool:
    """Return whether a peer is over a day old, and the running cluster no longer lists it.

    Only the first heartbeat from a node can tell. One that catches up later may have got its whole
    member list from us.
    """
    return (
        now - peer.heard_at >= REMOVE_AFTER_S
        and first_heartbeat.piggyback.status.has_caught_up
        and all(member.id != peer.id for member in first_heartbeat.members)
    )
