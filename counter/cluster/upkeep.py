"""When to free old windows, expired idempotency records and deleted counters. One rule covers all:

    A node frees something only when the other members can no longer need it.

    Windows            when they are too old by the clock and the --keep of every member
    Records            when they have expired, and every member has synced since
    Deleted counters   when every member has the deletion, and has synced since

A wrong clock, a short policy or a partition can thus delay a deletion, but cannot cause one. There
is one exception: at --max-idempotency-keys, a node drops expired records at once. A retry that an
absent member has also counted may then count twice.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from statistics import median_low

from counter.cluster.membership import Peer, PeerView
from counter.config import Config
from counter.crdt.table import Vector, covers
from counter.model.names import parse_name
from counter.model.windows import MAX_SKEW_S
from counter.process.system import Clock
from counter.store.store import Store

UPKEEP_INTERVAL_S = 5.0
EXPIRY_GRACE_S = 60.0  # covers the skew, and requests that are under way
JUMP_GUARD_S = 3600.0
PULL_TIMEOUT_S = 5.0


class GuardedClock:
    """The Unix time, but slow to believe a jump ahead. For one thread at a time.

    Deleting cannot be undone. If a lone node's clock were set a year ahead for a minute, and the
    node believed it, all windows would be gone. So expiry keeps its own time, which passes at the
    normal rate, and follows a jump only after a peer has shown the same time, or after an hour:

        system clock    12:00   12:01   next year   next year   12:04
        guarded time    12:00   12:01   12:02       12:03       12:04

    Reads and writes use the system clock. The cost is that room may be freed up to an hour late.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.time = clock.time()
        self._read_at = clock.monotonic()
        self._jump_s = self._jumped_at = 0.0  # how far the system clock is ahead, and since when

    def resume_from(self, saved_at: float) -> None:
        """Continue from when a data file was saved, since a machine may boot with a wrong clock."""
        self.time = min(self.time, saved_at)

    def read(self, peer_times: Iterable[float]) -> float:
        """Return the guarded time, given some times that the peers' clocks have shown."""
        system_time, now = self._clock.time(), self._clock.monotonic()
        self.time += now - self._read_at
        self._read_at = now
        ahead_s = system_time - self.time
        if abs(ahead_s - self._jump_s) > MAX_SKEW_S:  # a new jump, so the hour begins again
            self._jump_s, self._jumped_at = ahead_s, now
        is_plausible = system_time <= max([self.time, *peer_times]) + MAX_SKEW_S
        if is_plausible or now - self._jumped_at >= JUMP_GUARD_S:
            self.time, self._jump_s = system_time, 0.0
        return self.time


@dataclass
class Upkeep:
    """Frees memory as far as the rule above allows. For one thread at a time."""

    config: Config
    store: Store
    peers: PeerView
    pull_from: Callable[[list[Peer], float], list[Peer]]  # returns those that were late
    clock: GuardedClock

    def run(self) -> None:
        """Free what can be freed. Runs every few seconds."""
        if self.peers.has_joined:  # until then, we have not seen the other clocks and policies
            self.expire()
            self.collect_garbage()
            parse_name.cache_clear()  # it may be the last place where a deleted name is

    def expire(self) -> None:
        """Free the windows that have expired for every member. If full, free expired keys too."""
        must_wait = self._must_wait_for_others()  # read first: a partition may heal at any moment
        members = self.peers.known_or_restarting()
        member_times = self._read_clocks(members)
        voter_times = self._read_clocks(self.peers.voters())
        # The members may list a machine twice, and the voters may omit one, so take the earlier.
        cluster_time = min(median_low(member_times), median_low(voter_times))

        self.store.collector.set_cluster_time(cluster_time)
        if self.store.usage().idempotency_keys >= self.config.max_idempotency_keys:
            self.store.collector.expire_keys(cluster_time)  # without waiting for any member

        # Most clocks are right. So if we know more of them than we lack, we know a right one.
        unknown_clocks = sum(peer.clock_offset is None for peer in members)
        slowest_time = 0.0  # at which nothing has expired, except by the cutoffs of other nodes
        if len(voter_times) > unknown_clocks and not must_wait:
            slowest_time = min(member_times) - EXPIRY_GRACE_S
        rules = [self.config.keep, *(peer.member.keep for peer in members)]
        policies = frozenset(map(tuple, rules))
        is_unilateral = not any(p.has_synced and not p.member.missing_seeds for p in members)
        self.store.collector.expire_windows(policies, slowest_time, cluster_time, is_unilateral)

    def _must_wait_for_others(self) -> bool:
        """Return whether nodes beyond a partition may have a longer --keep than we know of."""
        is_minority = len(self.peers.dead()) > 1 + len(self.peers.active())  # the 1 is this node
        has_memory_to_spare = self.store.usage().windows < self.config.max_windows / 2
        return self.peers.own.missing_seeds > 0 or (is_minority and has_memory_to_spare)

    def collect_garbage(self) -> None:
        """Free expired idempotency records and deleted counters.

        A sync with every member comes first. It reveals any request that two nodes have counted,
        and any increment that has raced a deletion.
        """
        usage, vector = self.store.usage(), self.store.vector()
        clocks = self._read_clocks(self.peers.known_or_restarting())
        if (usage.idempotency_keys or usage.garbage_rows) and self._sync_with_all(vector):
            grace_s = min(EXPIRY_GRACE_S, self.config.idempotency_window)
            self.store.collector.expire_keys(min(clocks) - grace_s)
            self.store.collector.collect(stable=vector)

    def _sync_with_all(self, vector: Vector) -> bool:
        """Sync, and return whether all members now cover `vector` and we have all their rows."""
        members = self.peers.known()
        # A peer that is still joining is sent no rows.
        are_all_present = all(peer.is_reachable and peer.has_joined for peer in members)
        if not are_all_present or self.peers.own.missing_seeds:
            return False
        late = self.pull_from(members, PULL_TIMEOUT_S)
        after = self.peers.known()  # if one came or went, rows may have moved without our seeing
        is_same_membership = {peer.id for peer in after} == {peer.id for peer in members}
        return not late and is_same_membership and all(covers(p.vector, vector) for p in after)

    def _read_clocks(self, peers: list[Peer]) -> list[float]:
        """Return our guarded time, and each of these peers' times that we know."""
        own = self.clock.read(self.peers.read_clocks(self.peers.voters()))
        return [own, *self.peers.read_clocks(peers)]
