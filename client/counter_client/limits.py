"""A storage backend for the `limits` package, which Flask-Limiter and slowapi build on.

    import counter_client.limits  # registers the URI schemes

    Limiter(get_remote_address, app=app, storage_uri="counter://box1:8080,box2:8080,box3:8080")

Each limit is a windowed counter such as `limits:LIMITER:192.0.2.7:10:1:minute@60s:1`, which
expires by itself. All workers route it to the same node, so a healthy cluster admits exactly
the limit. Failover and network partitions can admit more.
"""

import asyncio
import contextlib
import hashlib
import math
import re
import time
from collections.abc import Iterator
from datetime import datetime
from typing import Any, NamedTuple
from urllib.parse import quote

import limits.aio.storage
import limits.storage
from limits.limits import GRANULARITIES
from limits.storage.base import TimestampedSlidingWindow

from .client import NO_KEY, Counters
from .names import MAX_NAME_BYTES
from .results import CounterError, MayHaveCounted, OutOfBounds, Unreachable

MAX_KEY_LENGTH = 200  # longer keys are hashed
HASH_LENGTH = 64  # the number of hex digits in a SHA-256 digest
MAX_PREFIX_BYTES = MAX_NAME_BYTES - len(":") - HASH_LENGTH
SLOW_FAILURE_S = 0.25  # a call that takes longer to fail opens the circuit breaker
CIRCUIT_OPEN_S = 2.0

# A web request is waiting for each call, so fail quickly. But a node that has just started
# holds requests for up to 1.35 s, and a hit that timed out there would count twice.
CLIENT_DEFAULTS: dict[str, Any] = {
    "timeout": 1.5,
    "deadline": 2.0,
    "connect_deadline": 0,
    "own_writes": False,
    "sticky": True,
}


class SlidingWindow(NamedTuple):
    """The hits in the two fixed windows that a sliding window overlaps."""

    previous: int
    current: int
    current_start: datetime
    remaining_s: float  # the time until the current window ends


class CounterStorage(
    limits.storage.Storage, limits.storage.SlidingWindowCounterSupport, TimestampedSlidingWindow
):
    """Storage for the fixed-window and sliding-window-counter strategies.

    As in every `TimestampedSlidingWindow`, windows are aligned to the clock, not the first hit.

    Hits carry no idempotency key, so rate limiting keeps working when the cluster's key table
    is full. A hit that is retried after a lost response may count twice, which only makes the
    limit stricter.

    Args:
        uri: `counter://[:TOKEN@]HOST:PORT[,HOST:PORT...]`, or `counter+https://...` for TLS.
        wrap_exceptions: Raise `limits.errors.StorageError` instead of `CounterError`.
        key_prefix: Separates applications that share a cluster.
        **options: Passed to `Counters`.

    Raises:
        ValueError: The URI is malformed, or `key_prefix` is longer than 191 bytes.
    """

    STORAGE_SCHEME = ["counter", "counter+https"]  # noqa: RUF012

    def __init__(
        self,
        uri: str,
        wrap_exceptions: bool = False,
        key_prefix: str = "limits",
        **options: Any,
    ) -> None:
        super().__init__(uri, wrap_exceptions=wrap_exceptions)
        if len(key_prefix.encode()) > MAX_PREFIX_BYTES:
            raise ValueError(f"key_prefix must be at most {MAX_PREFIX_BYTES} bytes long")
        scheme, _, addresses = uri.partition("://")
        scheme = "https" if scheme.endswith("https") else "http"
        servers = [f"{scheme}://{address}" for address in addresses.split(",") if address]
        self.counters = Counters(servers or None, **(CLIENT_DEFAULTS | options))
        self._prefix = f"{key_prefix}:"
        self._max_key_length = min(MAX_KEY_LENGTH, MAX_NAME_BYTES - len(self._prefix.encode()))
        self._circuit_open_until = 0.0

    @property
    def base_exceptions(self) -> type[Exception]:
        return CounterError

    def incr(self, key: str, expiry: int, amount: int = 1) -> int:
        """Add hits to the current window and return its count."""
        if amount == 0:
            return self.get(key)
        with self._circuit_breaker():
            return self.counters.increment(self._counter_name(key), amount, key=NO_KEY)

    def get(self, key: str) -> int:
        """Return the current window's count."""
        with self._circuit_breaker():
            return self.counters.count(self._counter_name(key))

    def get_expiry(self, key: str) -> float:
        """Return the Unix time at which the limit resets, which is now if it has no hits."""
        with self._circuit_breaker():
            [(start, count)] = self.counters.windows(self._counter_name(key), last=1)
        if count == 0:
            return time.time()
        return start.timestamp() + period_of(key)

    def acquire_sliding_window_entry(
        self, key: str, limit: int, expiry: int, amount: int = 1
    ) -> bool:
        """Add hits and return True, or return False if they would exceed `limit`."""
        window = self._read_sliding_window(key, expiry)
        allowance = limit - math.floor(window.previous * window.remaining_s / expiry)
        if window.current + amount > allowance:
            return False
        # Other workers may be racing us, so the node repeats the check atomically. `at` pins
        # the window that the allowance was computed for, in case it has just ended.
        with self._circuit_breaker():
            try:
                self.counters.increment(
                    self._counter_name(key),
                    amount,
                    max=allowance,
                    at=window.current_start,
                    key=NO_KEY,
                )
            except OutOfBounds:
                return False
        return True

    def get_sliding_window(self, key: str, expiry: int) -> tuple[int, float, int, float]:
        """Return (previous count, previous TTL, current count, current TTL).

        TTLs are in seconds, and 0 for a window without hits.
        """
        window = self._read_sliding_window(key, expiry)
        previous_ttl = window.remaining_s if window.previous else 0
        current_ttl = window.remaining_s + expiry if window.current else 0
        return window.previous, previous_ttl, window.current, current_ttl

    def check(self) -> bool:
        """Return whether any node responds."""
        try:
            with self._circuit_breaker():
                self.counters.count()
        except CounterError:
            return False
        return True

    def reset(self) -> int:
        """Clear all limits with this storage's prefix, and return how many there were."""
        with self._circuit_breaker():
            names = [name for name, _ in self.counters.counts(self._prefix) if "@" in name]
            for name in names:
                self.counters.delete(name)
        return len(names)

    def clear(self, key: str) -> None:
        """Forget all hits of one limit."""
        with self._circuit_breaker():
            self.counters.delete(self._counter_name(key))

    def clear_sliding_window(self, key: str, expiry: int) -> None:
        """Forget all hits of one limit."""
        self.clear(key)

    def _read_sliding_window(self, key: str, expiry: int) -> SlidingWindow:
        with self._circuit_breaker():
            (_, previous), (start, current) = self.counters.windows(
                self._counter_name(key), last=2
            )
            elapsed = self.counters.now() - start.timestamp()
        remaining_s = min(max(expiry - elapsed, 0), expiry)
        return SlidingWindow(previous, current, start, remaining_s)

    def _counter_name(self, key: str) -> str:
        """Return the windowed counter that stores a limit's hits."""
        name = quote(key, safe="", errors="surrogatepass").replace("%2F", ":")
        if len(name) > self._max_key_length:
            name = hashlib.sha256(name.encode()).hexdigest()
        return f"{self._prefix}{name}@{period_of(key)}s:1"

    @contextlib.contextmanager
    def _circuit_breaker(self) -> Iterator[None]:
        """After a call has timed out, make calls fail immediately for `CIRCUIT_OPEN_S`."""
        started_at = time.monotonic()
        if started_at < self._circuit_open_until:
            raise Unreachable("not sent, because the previous request timed out")
        try:
            yield
        except (Unreachable, MayHaveCounted):
            if time.monotonic() - started_at > SLOW_FAILURE_S:
                self._circuit_open_until = time.monotonic() + CIRCUIT_OPEN_S
            raise


class AsyncCounterStorage(
    limits.aio.storage.Storage,
    limits.aio.storage.SlidingWindowCounterSupport,
    TimestampedSlidingWindow,
):
    """`CounterStorage` for `async+counter://` URIs. Calls run in the loop's thread pool."""

    STORAGE_SCHEME = ["async+counter", "async+counter+https"]  # noqa: RUF012

    def __init__(self, uri: str, wrap_exceptions: bool = False, **options: Any) -> None:
        super().__init__(uri, wrap_exceptions=wrap_exceptions)
        self._storage = CounterStorage(uri, **options)

    @property
    def base_exceptions(self) -> type[Exception]:
        return CounterError

    async def incr(self, key: str, expiry: int, amount: int = 1) -> int:
        return await asyncio.to_thread(self._storage.incr, key, expiry, amount)

    async def get(self, key: str) -> int:
        return await asyncio.to_thread(self._storage.get, key)

    async def get_expiry(self, key: str) -> float:
        return await asyncio.to_thread(self._storage.get_expiry, key)

    async def acquire_sliding_window_entry(
        self, key: str, limit: int, expiry: int, amount: int = 1
    ) -> bool:
        acquire = self._storage.acquire_sliding_window_entry
        return await asyncio.to_thread(acquire, key, limit, expiry, amount)

    async def get_sliding_window(self, key: str, expiry: int) -> tuple[int, float, int, float]:
        return await asyncio.to_thread(self._storage.get_sliding_window, key, expiry)

    async def check(self) -> bool:
        return await asyncio.to_thread(self._storage.check)

    async def reset(self) -> int:
        return await asyncio.to_thread(self._storage.reset)

    async def clear(self, key: str) -> None:
        await asyncio.to_thread(self._storage.clear, key)

    async def clear_sliding_window(self, key: str, expiry: int) -> None:
        await self.clear(key)


def period_of(key: str) -> int:
    """Return a limit's period in seconds, given its key, which ends like "/10/1/minute".

    The storage interface does not pass the period to `get` or `clear`.

    Raises:
        ValueError: The key was not produced by `RateLimitItem.key_for`.
    """
    match = re.search(r"/(?P<multiple>[0-9]+)/(?P<unit>\w+)$", key)
    if match is None or match["unit"] not in GRANULARITIES:
        raise ValueError(f"{key!r} is not a RateLimitItem key")
    return int(match["multiple"]) * GRANULARITIES[match["unit"]].GRANULARITY.seconds
