"""Write concerns: what a write can wait for. By default, it waits for nothing.

acks=2          until two nodes have the write
durable=true    until it is on this node's disk
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from counter.api.params import Query
from counter.cluster.lifecycle import Replication
from counter.crdt.table import WriteId
from counter.disk.datafile import DataFile
from counter.errors import Invalid
from counter.process.system import Clock

CONFIRMATION = ("acks", "durable", "timeout")  # its query parameters
MAX_ACKS = 1000


@dataclass(frozen=True)
class WriteConcern:
    """What a write waits for before it is confirmed."""

    acks: int | None
    is_durable: bool
    timeout_s: float


@dataclass(frozen=True)
class Confirmation:
    """Whether a write got all that it waited for, and the fields that tell the client."""

    is_complete: bool = True
    fields: Mapping[str, object] = field(default_factory=dict)


CONFIRMED_AT_ONCE = Confirmation()


@dataclass(frozen=True)
class Confirmations:
    """Lets writes wait for other nodes, and for the data file if there is one. Thread-safe."""

    replicator: Replication
    data_file: DataFile | None
    clock: Clock

    def parse(self, query: Query) -> WriteConcern | None:
        """Return the write concern in a query, if it has one. Raises Invalid."""
        if not query or query.keys().isdisjoint(CONFIRMATION):
            return None
        is_durable = query.flag("durable")
        if is_durable and self.data_file is None:
            raise Invalid("durable=true requires a node with --data")
        return WriteConcern(
            acks=query.integer("acks", low=1, high=MAX_ACKS),
            is_durable=is_durable,
            timeout_s=query.timeout("acks", "durable"),
        )

    def wait(self, concern: WriteConcern | None, write_id: WriteId) -> Confirmation:
        """Wait until a write is stored where the client asked, or until the timeout."""
        if concern is None:
            return CONFIRMED_AT_ONCE
        deadline = self.clock.monotonic() + concern.timeout_s
        fields: dict[str, object] = {}
        is_replicated = is_saved = True
        if concern.acks:
            acks = self.replicator.wait_for_acks(write_id, concern.acks, concern.timeout_s)
            fields["acks"] = acks
            is_replicated = acks >= concern.acks
        if concern.is_durable and self.data_file:
            is_saved = self.data_file.wait_until_saved(write_id, deadline - self.clock.monotonic())
            fields["durable"] = is_saved
        return Confirmation(is_complete=is_replicated and is_saved, fields=fields)
