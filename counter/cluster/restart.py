"""What a node saves about its cluster in its data file, for the process that follows it."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from math import inf
from typing import Any

from counter.crdt.store import CounterStore
from counter.crdt.windows import is_windowed, start_time
from counter.protocol.codec import from_json, to_json
from counter.protocol.messages import MAX_INCARNATION, Member, Seconds, State

RESOLUTION_S = 20  # times are rounded down to this, so that an idle node rarely writes


@dataclass(frozen=True)
class RestartState:
    """The member list and expiry horizon that a new process starts from."""

    members: list[Member]
    horizon: Seconds = inf

    @classmethod
    def capture(cls, members: Sequence[Member], horizon: float) -> "RestartState":
        """Return the state to save, given the member list (starting with this node).

        This node is saved as left, because the next process has a new id. Its peers are saved
        as dead, so that a restart cannot hide a missing one. They get incarnation 0, which the
        first message from a running peer supersedes.
        """
        own, *peers = members
        predecessor = replace(own, incarnation=MAX_INCARNATION, state=State.LEFT)
        missing = [
            Member(peer.id, peer.address, 0, State.DEAD, _round_down(peer.down_s))
            for peer in peers
            if peer.state is not State.LEFT
        ]
        return cls([predecessor, *missing], float(_round_down(horizon)))

    @classmethod
    def from_metadata(cls, metadata: Mapping[str, Any], *, is_copy: bool) -> "RestartState":
        """Read a data file's metadata. New files and those from version 2.0 have no state.

        A copy of a file, such as a restored backup, yields no members: the original node may
        still be running, and the copy must not join its cluster uninvited.
        """
        try:
            state = from_json(metadata, cls)
        except ValueError:
            return cls([])
        return replace(state, members=[]) if is_copy else state

    def horizon_for(self, store: CounterStore) -> float:
        """Return the expiry horizon for the counts that were loaded with this state.

        Imported backups and 2.0 files have no saved horizon. The start of their latest window
        is then the best evidence of a time that has passed.
        """
        if self.horizon < inf:
            return self.horizon
        return max(map(start_time, filter(is_windowed, store.values())), default=inf)

    def to_metadata(self) -> dict[str, Any]:
        """Return the state in the form that from_metadata() reads."""
        return dict(to_json(self))


def _round_down(seconds: float) -> int:
    return int(seconds // RESOLUTION_S) * RESOLUTION_S
