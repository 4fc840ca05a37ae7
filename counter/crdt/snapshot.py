"""Snapshots: recent changes, frozen so that they can be sent page by page."""

from collections.abc import Mapping

from .changes import Delta, VersionVector
from .identifiers import Replica
from .replica import ReplicaState


class Snapshot:
    """An immutable view of some replicas' changes."""

    def __init__(self, deltas: Mapping[Replica, Delta]) -> None:
        self._deltas = deltas
        self.vector = {replica: delta.through for replica, delta in deltas.items()}

    def page(self, after: VersionVector, limit: int) -> list[Delta]:
        """Return about `limit` items that follow the given sequences."""
        pages = []
        for replica, start in sorted(after.items()):
            delta = self._deltas.get(replica)
            if limit > 0 and delta and delta.after <= start < delta.through:
                state = ReplicaState()
                state.entries, state.uses, state.resets = delta[4:]
                pages.append(state.make_delta(replica, start, delta.through, limit))
                limit -= 1 + len(pages[-1].item_sequences())
        return pages
