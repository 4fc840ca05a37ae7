"""When to free old windows, expired idempotency records and deleted counters. One rule covers all:

    A node frees something only when the other members can no longer need it.

A wrong clock, a short policy or a partition can thus delay a deletion, but cannot cause one. The
exception is a node that would fill up by waiting. It logs a warning and goes on without the members
that are out of reach, and so may count their retries twice, or see deleted amounts come back.

The decisions come first, as pure functions of a snapshot of the peers. Upkeep carries them out.
"""

import logging
import statistics
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from counter.cluster.membership import MAX_SKEW_S, Peer, PeerView
from counter.config import Config
from counter.crdt.table import Vector, covers
from counter.model.retention import Policy
from counter.process.logs import Throttle
from counter.process.system import Clock
from counter.store.store import Store

log = logging.getLogger("counter.upkeep")

UPKEEP_INTERVAL_S = 5.0
EXPIRY_GRACE_S = 60.0  # covers the skew, and requests that are under way
JUMP_GUARD_S = 3600.0
PULL_TIMEOUT_S = 5.0

# How much of its limits a node fills while it waits for members that are out of reach.
WINDOWS_PRESSURE = 0.25
KEYS_PRESSURE = 0.5
GARBAGE_PRESSURE = 0.1
NOT_WAITING = "memory is filling up: freeing %s without waiting for absent peers"


def expiry_time(clocks: list[float], awaited: list[Peer]) -> float | None:
    """Return a time that has passed for every member, or None if nothing may expire yet.

    A peer's time stops where we last had all of its rows. If it is 12:00 here, B's clock says
    11:58, and C has been dead since we synced with it at 11:30, then the result is 11:29, or
    11:57 without waiting for C. So a clock that runs ahead destroys nothing, and two nodes that
    counted the same request keep their idempotency records until they have met.
    """
    times = list(clocks)
    for peer in awaited:
        if peer.synced_until is None:
            return None
        times.append(peer.synced_until)
    return min(times) - EXPIRY_GRACE_S


def retention_policies(config: Config, peers: list[Peer]) -> frozenset[Policy]:
    """Return the --keep rules of every member. A dead one's stand until it is forgotten."""
    peer_policies = [Policy.parse(peer.member.keep) for peer in peers]
    return frozenset([Policy.parse(config.keep), *peer_policies])


def is_stable(vector: Vector, before: list[Peer], after: list[Peer]) -> bool:
    """Return whether every member has a vector, given the peers before and after a pull.

    If a member came or went during the pull, rows may have moved without our seeing them.
    """
    is_same_membership = {peer.id for peer in before} == {peer.id for peer in after}
    return is_same_membership and all(covers(peer.vector, vector) for peer in after)


class GuardedClock:
    """The Unix time, but slow to believe a jump ahead. For one thread at a time.

    Deleting cannot be undone. If a lone node's clock were set a year ahead for a minute, and the
    node believed it, all windows would be gone. So expiry keeps its own time, which passes at the
    normal rate, and follows a jump only after a peer has shown the same time, or after an hour:

        system clock    12:00   12:01   next year   next year   12:04
        guarded time    12:00   12:01   12:02       12:03       12:04

    Reads and writes use the system clock. The only cost is that memory may be freed an hour late.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.time = clock.time()
        self._read_at = clock.monotonic()
        self._jumped_at: float | None = None

    def resume_from(self, saved_at: float) -> None:
        """Continue from when a data file was saved, since a machine may boot with a wrong clock."""
        self.time = min(self.time, saved_at)

    def read(self, peer_times: Iterable[float]) -> float:
        """Return the guarded time, given some times that the peers' clocks have shown."""
        system_time, now = self._clock.time(), self._clock.monotonic()
        self.time += now - self._read_at
        self._read_at = now
        is_plausible = system_time <= max([self.time, *peer_times]) + MAX_SKEW_S
        has_lasted = self._jumped_at is not None and now - self._jumped_at >= JUMP_GUARD_S
        if is_plausible or has_lasted:
            self.time, self._jumped_at = system_time, None
        elif self._jumped_at is None:
            self._jumped_at = now
            log.info("the clock is %d s ahead of what was expected", system_time - self.time)
        return self.time


@dataclass
class Upkeep:
    """Frees memory as far as the rule above allows. For one thread at a time."""

    config: Config
    store: Store
    peers: PeerView
    pull_from: Callable[[list[Peer], float], list[Peer]]  # returns those that were late
    clock: GuardedClock
    warnings: Throttle

    def run(self) -> None:
        """Free what can be freed. Runs every few seconds."""
        if self.peers.has_joined:  # until then, we have not seen the other clocks and policies
            self.expire()
            self.collect_garbage()
            self.store.collector.forget_parsed_names()

    def expire(self) -> None:
        """Free the windows and the idempotency records that have expired for every member."""
        config, usage, peers = self.config, self.store.usage(), self.peers.known()
        reachable = [peer for peer in peers if peer.is_reachable]
        now = self.clock.read(peer.synced_until for peer in reachable if peer.synced_until)
        clocks = [now, *(now + peer.skew_s for peer in peers if peer.is_active)]

        def find_awaited(what: str, is_under_pressure: bool) -> list[Peer]:
            if is_under_pressure and reachable != peers:
                self.warnings.warn(NOT_WAITING, what)
            return reachable if is_under_pressure else peers

        fullness = max(usage.counters / config.max_counters, usage.windows / config.max_windows)
        earliest = expiry_time(clocks, find_awaited("old windows", fullness >= WINDOWS_PRESSURE))
        if earliest is not None:
            policies = retention_policies(config, peers)
            self.store.collector.expire_windows(policies, earliest=earliest, latest=max(clocks))

        fullness = usage.idempotency_keys / config.max_idempotency_keys
        before = expiry_time(clocks, find_awaited("idempotency keys", fullness >= KEYS_PRESSURE))
        if fullness >= 1:  # our peers' keys must not pile up here, even if one clock is slow
            before = statistics.median_low(clocks)
        if before is not None:
            self.store.collector.expire_keys(before)

    def collect_garbage(self) -> None:
        """Free deleted counters. One call leaves tombstones, and the next one purges those."""
        garbage_rows = self.store.usage().garbage_rows
        is_under_pressure = garbage_rows > GARBAGE_PRESSURE * self.config.max_windows
        vector, members = self.store.vector(), self.peers.known()
        # A peer that is still joining is sent no rows.
        present = [peer for peer in members if peer.is_reachable and peer.has_joined]
        if garbage_rows == 0 or (present != members and not is_under_pressure):
            return
        # After this, they have our resets, and we have all that they counted before those.
        late = self.pull_from(present, PULL_TIMEOUT_S)
        is_safe = not late and is_stable(vector, before=present, after=self.peers.known())
        if is_under_pressure and not is_safe:
            self.warnings.warn(NOT_WAITING, "deleted counters")
        if is_safe or is_under_pressure:
            self.store.collector.collect(stable=vector)
