"""The values that calls return and the exceptions that they raise."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any, NamedTuple


class Count(int):
    """A counter's value, annotated with details of the write that produced it.

    Attributes:
        id: The increment's UUID. Pass it to `count(after=...)`, even in another process.
        acks: The number of nodes known to have applied the increment.
        durable: Whether the increment is known to be on disk.
        replayed: Whether an earlier request with the same key had already been counted.
        node: The URL of the node that responded.
    """

    id: str = ""
    acks: int = 1
    durable: bool = False
    replayed: bool = False
    node: str = ""


@dataclass(frozen=True)
class Sum:
    """The sum of several counters.

    Attributes:
        total: The sum over the whole period.
        counters: The number of counters that were added up.
        windows: (UTC start, sum) for each window in the period, oldest first.
        incomplete: The number of counters that do not retain the whole period.
    """

    total: int
    counters: int
    windows: list[tuple[datetime, int]]
    incomplete: int


class Cluster(NamedTuple):
    """Every node's view of the cluster.

    Attributes:
        nodes: The response to `GET /peers`, by node URL.
        problems: Human-readable descriptions of unreachable nodes and disagreements.
    """

    nodes: dict[str, Mapping[str, Any]]
    problems: list[str]


class CounterError(Exception):
    """A call failed. The subclass says whether the write was counted.

    Attributes:
        key: An idempotency key with which the write can safely be retried.
        tries: A (node URL, message) pair for each attempt.
    """

    key: str = ""
    tries: tuple[tuple[str, str], ...] = ()


class NotCounted(CounterError):
    """The call changed nothing."""


class Refused(NotCounted):
    """The cluster rejected the request as invalid, forbidden or over a limit.

    Attributes:
        status: The HTTP status code.
        type: The RFC 9457 problem type, such as "/problems/keys-full".
        detail: The server's explanation.
        retry_after: Seconds until a retry may succeed, or 0 if the server gave no estimate.
    """

    status: int = 0
    type: str = ""
    detail: str = ""
    retry_after: float = 0.0


class OutOfBounds(Refused):
    """The increment would have crossed `min` or `max`. `count` is the unchanged value."""

    count: Count = Count()


class Unreachable(NotCounted):
    """No node accepted the request before the deadline.

    Attributes:
        statuses: The HTTP status codes received. Empty if no node responded.
    """

    statuses: frozenset[int] = frozenset()


class MayHaveCounted(CounterError):
    """A node may have applied the write, but none acknowledged it. Retry with `key`."""


class NotSafeYet(CounterError):
    """The write was counted, but `acks` or `durable` timed out. `count` is the new value."""

    count: Count = Count()
