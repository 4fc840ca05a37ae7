"""Refusing a *stray*: a node that has deleted windows while it ran alone, and then joins a cluster.

    1. S starts without peers and with `--keep @1d=7`, perhaps for a test. It writes a cutoff.
    2. S is pointed at a cluster that keeps 400 days.
    3. If the others merged that cutoff, they would delete 393 days. So they refuse all of S's rows.

But S may instead have founded the cluster, before the retention was raised. Every node with counts
then has its cutoff already. An empty node has nothing to lose, and sides with most of the others.
"""

from counter.cluster.membership import PeerView
from counter.cluster.rpc import Member, Message
from counter.crdt.slots import Cutoff
from counter.crdt.table import Row, Vector
from counter.errors import Reason, Rejected
from counter.model.names import parse_width
from counter.model.windows import Calendar, Scope, longest_keeps


def check(sync: Message, peers: PeerView, vector: Vector, calendar: Calendar, now: float) -> None:
    """Raise Rejected if a message has a stray's cutoff. `vector` is this node's version vector."""
    for row in sync.rows or ():
        if isinstance(row.slot, Cutoff) and row.slot.is_unilateral and not row.is_in(vector):
            scope = row.slot.scope
            deletes_too_much = (row.value or 0) > _first_kept(scope, now, peers, calendar)
            may_be_from_founder = not vector and _has_majority(row, sync.sender, peers)
            if deletes_too_much and not may_be_from_founder:
                names = f"{scope.prefix}*@{scope.width}"
                detail = f"a stray node has deleted windows of {names} that the cluster keeps"
                raise Rejected(Reason.NOT_A_PEER, detail)


def _has_majority(row: Row, sender: Member, peers: PeerView) -> bool:
    """Return whether most nodes with counts have a row. Those out of reach count against."""
    others = [peer for peer in peers.known() if peer.id != sender.id]
    with_counts = [peer for peer in others if peer.vector or not peer.is_reachable]
    holders = [peer for peer in with_counts if peer.is_reachable and row.is_in(peer.vector)]
    against = len(with_counts) - len(holders) + peers.own.missing_seeds + sender.missing_seeds
    return 1 + len(holders) > against  # the 1 is the sender


def _first_kept(scope: Scope, now: float, peers: PeerView, calendar: Calendar) -> int:
    """Return the oldest window in a scope that at least one node keeps, by the slowest clock."""
    members, width = peers.known_or_restarting(), parse_width(scope.width)
    rules = [peers.own.keep, *(peer.member.keep for peer in members)]
    keeps = longest_keeps(frozenset(map(tuple, rules)), width)
    overlapping = [s for s in keeps if s.includes(scope.prefix) or scope.includes(s.prefix)]
    time = min([now, *peers.read_clocks(members)])
    return calendar.window_at(width, time) - max(keeps[each] for each in overlapping)
