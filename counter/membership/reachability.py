"""Which address leads to which peer, despite NAT, restarts and a wrong --advertise.

A peer normally responds at the address that it advertises. There are three exceptions:

- It is behind NAT, so its heartbeats arrive but ours fail. It is active, but not reachable.
- It advertises a private address, and responds only at a seed's. We then use the seed's.
- A different node responds at its address, usually after a restart. The peer has then left.
"""

import logging
from dataclasses import replace

from counter.membership.table import Peer, PeerTable
from counter.rpc.client import Target
from counter.system.logs import ThrottledLog
from counter.threads import timing

log = logging.getLogger("counter.peers")


class Reachability:
    """Records the outcome of each heartbeat in the peer table. Thread-safe."""

    def __init__(self, table: PeerTable) -> None:
        self._table = table
        self._warnings = ThrottledLog(log, timing.monotonic)

    def is_stranger(self, responder: Target) -> bool:
        """Return whether the node at an address is neither this one nor a reachable peer."""
        own, peer = self._table.own, self._table.get(responder.id)
        if responder.id == own.id or (peer and peer.is_reachable):
            return False
        if responder.address == own.address:
            self._warn("another node responds at this node's address", responder.address)
        return True

    def record_response(self, responder: Target, sent_at: float) -> None:
        """Record that a node has responded to a heartbeat that we sent at `sent_at`."""
        with self._table.editing() as peers:
            for peer in list(peers.values()):
                if peer.id == responder.id:
                    peers[peer.id] = _after_response(peer, responder.address)
                elif _was_replaced(peer, responder.address, sent_at):
                    peers[peer.id] = peer.as_left()

    def record_failure(self, target: Target) -> None:
        """Record that a heartbeat has failed, unless the peer has been found elsewhere since."""
        with self._table.editing() as peers:
            if (peer := peers.get(target.id)) and peer.target == target:
                peers[peer.id] = replace(peer, has_failed=True)

    def record_request(self, sender_id: str) -> None:
        """Warn if a heartbeat comes from a peer that has never responded at its own address."""
        peer = self._table.get(sender_id)
        if peer and peer.has_failed and peer.working_address != peer.address:
            self._warn("peer is up but unreachable at its address", peer.address)

    def _warn(self, problem: str, address: str) -> None:
        self._warnings.warning(f"{problem}, check --advertise: addr=%s", address)


def _after_response(peer: Peer, address: str) -> Peer:
    # A seed's address stands in only while the advertised one does not work.
    if address == peer.address or peer.has_failed:
        return replace(peer, has_failed=False, working_address=address)
    return peer


def _was_replaced(peer: Peer, address: str, sent_at: float) -> bool:
    """Return whether a peer must be gone, given that another node has responded at `address`."""
    # If the peer has issued a beat since our request, it may be the responder's successor.
    was_there = peer.address == address and peer.heard_at < sent_at
    # Two running nodes behind different NATs can both advertise 172.17.0.2, so an active peer
    # must also have responded there.
    return was_there and (peer.working_address == address or not peer.is_active)
