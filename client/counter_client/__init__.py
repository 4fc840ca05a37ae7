"""A client for counter-server with failover and exactly-once increments.

    from counter_client import Counters

    counters = Counters("http://box1:8080,http://box2:8080,http://box3:8080")
    counters.increment("orders")
    counters.count("orders")

A node that fails to respond may or may not have applied the request. By default, writes
therefore carry an idempotency key, which makes them safe to retry at any other node.

The API is in client.py and reports.py, and the transport package delivers its requests.
"""

from .buffer import Buffer
from .client import Counters
from .names import escape_name
from .results import (
    Cluster,
    Count,
    CounterError,
    MayHaveCounted,
    NotCounted,
    NotSafeYet,
    OutOfBounds,
    Refused,
    Sum,
    Unreachable,
)
from .transport.sessions import new_key
from .transport.settings import read_token

__version__ = "3.1.0"
__all__ = [
    "Buffer",
    "Cluster",
    "Count",
    "CounterError",
    "Counters",
    "MayHaveCounted",
    "NotCounted",
    "NotSafeYet",
    "OutOfBounds",
    "Refused",
    "Sum",
    "Unreachable",
    "escape_name",
    "main",
    "new_key",
    "read_token",
]


def main(arguments: list[str] | None = None) -> int:
    """Run the `counter` command and return its exit status."""
    from .cli.commands import run  # imported lazily, since only the command needs click

    return run(arguments)
