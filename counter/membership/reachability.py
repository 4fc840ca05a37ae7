"""Which address leads to which peer, despite NAT, restarts and a wrong --advertise.

A peer normally responds at the address that it advertises. There are three exceptions:

- It is behind NAT, so its heartbeats arrive but ours fail. It is active, but not reachable.
- It advertises a private address, and responds only at a seed's. We then use the seed's.
- A different node responds at its address, usually after a restart. The peer has then left.
"""

import logging
from dataclasses import replace

from counter.membership.view import Peer, PeerView
from counter.rpc.client import Target
from counter.system.logs import ThrottledLog
from counter.threads import timing

log = logging.getLogger("counter.peers")


def after_response(peer: Peer, responder: Target, sent_at: float) -> Peer:
    """Return a peer, given that `responder` has answered a heartbeat sent at `sent_at`."""
    if peer.id != responder.id:
        return peer.as_left() if _was_replaced(peer, responder.address, sent_at) else peer
    # A seed's address stands in only while the advertised one does not work.
    if responder.address == peer.address or peer.has_failed:
        return replace(peer, has_failed=False, working_address=responder.address)
    return peer


def after_failure(peer: Peer, target: Target) -> Peer:
    """Return a peer, given that a heartbeat to `target` has failed."""
    # The peer may have been found at another address since the heartbeat was sent.
    return replace(peer, has_failed=True) if peer.target == target else peer


def _was_replaced(peer: Peer, address: str, sent_at: float) -> bool:
    """Return whether a peer must be gone, given that another node has responded at `address`."""
    # If the peer has issued a beat since our request, it may be the newer of the two.
    was_there = peer.address == address and peer.heard_at < sent_at
    # Two running nodes behind different NATs can both advertise 172.17.0.2, so an active peer
    # must also have responded there.
    return was_there and (peer.working_address == address or not peer.is_active)


class AddressWarnings:
    """Logs the signs of a wrong --advertise. Thread-safe."""

    def __init__(self, peers: PeerView) -> None:
        self._peers = peers
        self._log = ThrottledLog(log, timing.monotonic)

    def check_responder(self, other: Target) -> None:
        """Warn if another node has responded at the address that this one advertises."""
        if other.address == self._peers.own.address:
            self._warn("another node responds at this node's address", other.address)

    def check_sender(self, sender_id: str) -> None:
        """Warn if a heartbeat comes from a peer that has never responded at its own address."""
        peer = self._peers.get(sender_id)
        if peer and peer.has_failed and peer.working_address != peer.address:
            self._warn("peer is up but unreachable at its address", peer.address)

    def _warn(self, problem: str, address: str) -> None:
        self._log.warning(f"{problem}, check --advertise: addr=%s", address)
