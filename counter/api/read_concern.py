"""What a read must include: ?after=ID and ?fresh=true.

MongoDB calls this the read concern. With `?after=ID`, a read waits until this node has that
increment. With `?fresh=true`, it waits until this node has everything that its peers have.
"""

import time
from dataclasses import dataclass
from typing import NamedTuple

from counter.api.parameters import Query, parse_after, parse_choice, parse_timeout
from counter.api.readiness import Readiness
from counter.crdt.identifiers import IncrementId
from counter.http.messages import HttpError, stopping
from counter.security.tokens import Grant, Needs
from counter.store import CounterStore
from counter.sync.fresh_reads import FreshReads
from counter.threads.waiters import Waiters

READ_CONCERN = ("after", "fresh", "timeout")  # the query parameters

MAX_ADDRESSES_IN_ERROR = 5


class ReadConcern(NamedTuple):
    """What a client wants to wait for."""

    after: list[IncrementId]
    is_fresh: bool
    ignores_dead: bool  # fresh=active asks only the peers that are running
    timeout_s: float


class Coverage(NamedTuple):
    """How complete the counts of a read are."""

    is_joining: bool = False  # the node has yet to catch up with the cluster
    nodes: int | None = None  # how many nodes a fresh read covers

    def to_fields(self) -> dict[str, object]:
        """Return what the response says about this."""
        fields: dict[str, object] = {"joining": True} if self.is_joining else {}
        if self.nodes is not None:
            fields["nodes"] = self.nodes
        return fields


COMPLETE = Coverage()


def parse_read_concern(query: Query, grant: Grant) -> ReadConcern | None:
    """Return what a read asks to wait for, if anything. Raises HttpError if that is invalid."""
    if query.keys().isdisjoint(READ_CONCERN):
        return None
    if "after" in query or "fresh" in query:  # waiting ties up a connection
        grant.check(Needs.READ_SOME)
    after = parse_after(query)
    fresh = parse_choice(query, "fresh", ("false", "true", "active"))
    timeout_s = parse_timeout(query, ("after", "fresh"))
    return ReadConcern(after, fresh != "false", fresh == "active", timeout_s)


@dataclass(frozen=True)
class ReadBarrier:
    """Holds a read until its concern is met. Thread-safe."""

    store: CounterStore
    fresh_reads: FreshReads
    readiness: Readiness
    waiters: Waiters

    def wait(self, concern: ReadConcern | None) -> Coverage:
        """Wait until this node has the increments that a read must include.

        Raises:
            HttpError: They did not arrive in time, or a peer could not be asked.
        """
        if concern is None:
            return Coverage(is_joining=True) if self.readiness.is_joining() else COMPLETE
        deadline = time.monotonic() + concern.timeout_s
        nodes = self._catch_up(concern) if concern.is_fresh else None
        self._wait_for(concern.after, max(0.0, deadline - time.monotonic()))
        return Coverage(self.readiness.is_joining(), nodes)

    def _catch_up(self, concern: ReadConcern) -> int:
        """Pull the latest increments from every peer, and return how many nodes that covers."""
        self.readiness.require_joined()
        outcome = self.fresh_reads.catch_up(concern.timeout_s, ignore_dead=concern.ignores_dead)
        if outcome.dead:
            addresses = ", ".join(outcome.dead[:MAX_ADDRESSES_IN_ERROR])
            detail = f"some peers or seeds are down ({addresses}); use fresh=active to skip them"
            raise self._unavailable(detail, problem_type="peers-dead")
        if outcome.timed_out:
            addresses = ", ".join(outcome.timed_out[:MAX_ADDRESSES_IN_ERROR])
            detail = f"some peers did not respond in time ({addresses})"
            raise self._unavailable(detail, problem_type="peers-late")
        return outcome.nodes

    def _wait_for(self, ids: list[IncrementId], timeout_s: float) -> None:
        if not self.waiters.wait(lambda: all(map(self.store.has_applied, ids)), timeout_s):
            detail = "this node has not received that increment within the timeout"
            raise self._unavailable(detail, problem_type="not-arrived")

    def _unavailable(self, detail: str, problem_type: str) -> HttpError:
        """Return 504 for a read that could not get its increments, or 503 during shutdown."""
        if self.waiters.is_closed:
            return stopping()
        return HttpError(504, detail, problem_type=problem_type)
