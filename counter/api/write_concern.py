"""Where a write must be before its response: ?acks=N and ?durable=true.

MongoDB calls this the write concern. With `?acks=2&timeout=1`, the response waits for up to a
second until one peer has the write. If that times out, the status is 202, but the write counts.
"""

import time
from dataclasses import dataclass
from typing import NamedTuple

from counter.api.parameters import Query, parse_choice, parse_integer, parse_timeout
from counter.config import Config
from counter.crdt.identifiers import IncrementId
from counter.datafile.writer import DataWriter
from counter.http.messages import HttpError
from counter.sync.acks import Acks

WRITE_CONCERN = ("acks", "durable", "timeout")  # the query parameters

MAX_ACKS = 999_999


class WriteConcern(NamedTuple):
    """What a client wants to wait for."""

    acks: int | None  # nodes that must have applied the write, including this one
    durable: bool  # whether it must be on this node's disk
    timeout_s: float


class Confirmation(NamedTuple):
    """How far a write has come. A field is None if the client did not ask for it."""

    acks: int | None = None
    durable: bool | None = None
    is_complete: bool = True

    def to_fields(self) -> dict[str, object]:
        """Return what the response says about this."""
        fields = {"durable": self.durable, "acks": self.acks}
        return {name: value for name, value in fields.items() if value is not None}


NOT_REQUESTED = Confirmation()


def parse_write_concern(query: Query, config: Config) -> WriteConcern | None:
    """Return what a write asks to wait for, if anything. Raises HttpError if that is invalid."""
    if query.keys().isdisjoint(WRITE_CONCERN):
        return None
    acks = parse_integer(query, "acks", MAX_ACKS)
    durable = parse_choice(query, "durable", ("false", "true")) == "true"
    timeout_s = parse_timeout(query, ("acks", "durable"))
    if durable and (not config.data or config.fsync == "never"):
        raise HttpError(400, "durable requires a node with --data and --fsync always")
    return WriteConcern(acks, durable, timeout_s)


@dataclass(frozen=True)
class Confirmations:
    """Holds the response to a write until its concern is met. Thread-safe."""

    acks: Acks
    writer: DataWriter | None

    def wait(self, concern: WriteConcern | None, increment_id: IncrementId) -> Confirmation:
        """Wait until a write is on the disk and on enough nodes, or until its timeout."""
        if concern is None:
            return NOT_REQUESTED
        deadline = time.monotonic() + concern.timeout_s
        acks, durable, is_complete = None, None, True
        if concern.durable and self.writer:
            durable = is_complete = self.writer.wait_until_saved(increment_id, concern.timeout_s)
        if concern.acks:
            remaining_s = max(0.0, deadline - time.monotonic())
            acks = self.acks.wait(increment_id, concern.acks, remaining_s)
            is_complete = is_complete and acks >= concern.acks
        return Confirmation(acks, durable, is_complete)
