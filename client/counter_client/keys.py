"""Idempotency keys, which let the nodes recognize a retry and count a write only once.

A key has a timestamp, which the nodes compare with their own clocks. The local clock may be wrong,
so the timestamp is corrected by a *clock offset*: how many seconds the cluster is ahead.
"""

import math
import re
import secrets
import time
from dataclasses import dataclass

MIN_KEY_TTL_S = 60.0  # Nodes refuse a TTL outside of this range.
MAX_KEY_TTL_S = 40 * 86_400

# Matches the text of a key from generate_key(), such as "generated:1798761540.250:130:RANDOM".
GENERATED_KEY = re.compile(r"generated:(?P<time>[0-9]+\.[0-9]+):(?P<ttl>[0-9]+):[\w-]+")


@dataclass
class IdempotencyKey:
    """A key that lets nodes recognize the retries of a write.

    Attributes:
        text: Requests with the same text count only once.
        ttl: How many seconds the nodes remember the key, or None for their default.
        first_sent_at: When the key was first used, as a Unix time by the local clock. Nodes refuse
            a request older than `ttl`, because they may have counted it and forgotten its key.
        pinned_clock_offset: None until an attempt may have been counted, and then that attempt's
            clock offset. Retries reuse this offset so that their Idempotency-Time stays the same.
            With a later time, a node could accept a retry after forgetting its key, and count it.
        was_replayed: Whether a node has answered that it had already counted this key's write.
    """

    text: str
    ttl: float | None
    first_sent_at: float
    pinned_clock_offset: float | None = None
    was_replayed: bool = False

    def __str__(self) -> str:
        return self.text

    def pin(self, clock_offset: float) -> None:
        """Record that an attempt may have been counted. Only the first call has an effect."""
        if self.pinned_clock_offset is None:
            self.pinned_clock_offset = clock_offset

    def format_time(self, clock_offset: float) -> str:
        """Return `first_sent_at` by the clock of a cluster that is `clock_offset` seconds ahead."""
        return f"{self.first_sent_at + clock_offset:.3f}"

    def to_headers(self, clock_offset: float) -> dict[str, str]:
        """Return the key's headers, for a cluster whose clock is `clock_offset` seconds ahead."""
        headers = {
            "Idempotency-Key": self.text,
            "Idempotency-Time": self.format_time(clock_offset),
        }
        if self.ttl is not None:
            headers["Idempotency-TTL"] = str(math.ceil(self.ttl))
        return headers


def generate_key(ttl: float) -> IdempotencyKey:
    """Return a new idempotency key, which the nodes should remember for `ttl` seconds.

    The key's text embeds the current time and the TTL, so a retry needs only that text, even in
    another process. The nodes either recognize the retry or, after the TTL, refuse it as too old.
    """
    now = round(time.time(), 3)
    text = f"generated:{now:.3f}:{math.ceil(ttl)}:{secrets.token_urlsafe(16)}"
    return IdempotencyKey(text, ttl, first_sent_at=now)
