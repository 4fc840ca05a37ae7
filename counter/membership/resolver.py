"""When to look the seeds up in DNS.

A seed that leads to no peer is looked up whenever the seeds are contacted, since it may be about
to start. The others are looked up every RESOLVE_INTERVAL_S, since a name can gain addresses.
"""

from collections.abc import Callable

from counter.membership.seeds import Seeds
from counter.membership.view import PeerView
from counter.threads.workers import WorkerPool

RESOLVE_INTERVAL_S = 10.0
MAX_WORKERS = 2


class SeedResolver:
    """Looks seeds up on threads of its own, because DNS can hang. Thread-safe.

    Args:
        on_missing: Called with each address that does not lead to a reachable peer yet.
    """

    def __init__(self, seeds: Seeds, peers: PeerView, on_missing: Callable[[str], None]) -> None:
        self._seeds = seeds
        self._peers = peers
        self._on_missing = on_missing
        self._workers = WorkerPool("resolver", MAX_WORKERS, self._look_up)

    def look_up_missing_seeds(self) -> None:
        """Start a lookup of each seed that does not lead to a reachable peer."""
        for name in self._seeds.missing(self._peers.reachable_targets()):
            self._workers.submit(name)

    def wait_until_idle(self, timeout_s: float) -> None:
        """Wait for the lookups that have been started, or until a timeout."""
        self._workers.wait_until_idle(timeout_s)

    def stop(self) -> None:
        """Stop the threads."""
        self._workers.stop()

    def _look_up(self, name: str) -> None:
        self._seeds.resolve(name)
        for address in self._seeds.missing(self._peers.reachable_targets()).get(name, []):
            self._on_missing(address)
        self._workers.submit(name, delay_s=RESOLVE_INTERVAL_S)
