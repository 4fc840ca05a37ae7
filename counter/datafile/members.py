"""The member list that a node saves in its data file, for the process that follows it.

Without it, a restart would hide a missing peer from fresh reads and from the expiry of keys.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from counter.membership.view import REMOVE_AFTER_S, PeerView
from counter.rpc.codec import from_json, to_json
from counter.rpc.messages import Address, Id, Member, Natural
from counter.threads import timing

RESOLUTION_S = 20  # times are rounded down to this, so that an idle node rarely writes
FINAL_BEAT = 2**50  # more beats than a process can issue


@dataclass(frozen=True)
class SavedMember:
    """A member as it appears in the data file. `down_s` is how long it had been dead."""

    id: Id
    address: Address
    down_s: Natural = 0


def dump_members(peers: PeerView, peer_timeout_s: float, now: float) -> dict[str, Any]:
    """Return this node and its known peers, in that order, as metadata for Unix time `now`."""
    saved = [SavedMember(peers.own.id, peers.own.address)]
    for peer in peers.known():
        # Normally the time since its last beat, but less for a member that was already outdated.
        age_s = REMOVE_AFTER_S - (peer.remove_at - timing.monotonic())
        down_s = int(max(0, age_s - peer_timeout_s) // RESOLUTION_S * RESOLUTION_S)
        saved.append(SavedMember(peer.id, peer.address, down_s))
    if len(saved) == 1:
        return {"members": to_json(saved)}  # without a time, so that a lone node stays idle
    return {"members": to_json(saved), "saved_at": int(now // RESOLUTION_S * RESOLUTION_S)}


def load_members(metadata: Mapping[str, Any], peer_timeout_s: float, now: float) -> list[Member]:
    """Return the file's previous owner as left, and its peers as dead until they respond.

    The time between saving and the Unix time `now` counts toward the silence of the peers.
    """
    if "members" not in metadata:
        return []
    predecessor, *peers = from_json(metadata["members"], list[SavedMember])
    saved_at = metadata.get("saved_at", now)  # 3.0 did not save it
    silent_s = peer_timeout_s + max(0, now - saved_at)
    return [
        Member(predecessor.id, predecessor.address, beat=FINAL_BEAT, has_left=True),
        *(Member(peer.id, peer.address, silent_s=silent_s + peer.down_s) for peer in peers),
    ]
