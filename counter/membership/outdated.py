"""The members in a data file that has not been used for days.

A node stops on Friday with A and B in its data file, and starts again on Monday. Both entries are
over a day old, and there are two possibilities:

- The cluster kept running, and A left on Saturday. Nobody must start to expect A again.
- The whole cluster was off. A is about to start, and may have counts that this node lacks.

So the node expects A and B for another day, while other nodes ignore the old entries. If it meets
a node that has already caught up, it removes those that are not on that node's list.
"""

from collections.abc import Iterable
from dataclasses import replace

from counter.membership.table import REMOVE_AFTER_S, Peer, PeerTable
from counter.rpc.messages import Heartbeat, Member
from counter.threads import timing


def restore_members(table: PeerTable, members: Iterable[Member]) -> None:
    """Add the members from a data file to the table, however old they are."""
    now = timing.monotonic()
    with table.editing() as peers:
        for member in members:
            peer = table.new_peer(member, now)
            if peer.remove_at <= now:
                peer = replace(peer, remove_at=now + REMOVE_AFTER_S)
            peers[peer.id] = peer


def remove_outdated_members(table: PeerTable, heartbeat: Heartbeat, newcomers: list[Peer]) -> None:
    """Remove the peers that are over a day old and missing from a heartbeat's member list.

    This applies only to the first heartbeat from a node, and only if that has caught up. One that
    catches up later may have got its whole list from us.
    """
    is_first = any(peer.id == heartbeat.sender.id for peer in newcomers)
    if not is_first or not heartbeat.piggyback.status.has_caught_up:
        return
    listed = {member.id for member in heartbeat.members}
    with table.editing() as peers:
        for peer in list(peers.values()):
            if timing.monotonic() - peer.heard_at >= REMOVE_AFTER_S and peer.id not in listed:
                del peers[peer.id]
