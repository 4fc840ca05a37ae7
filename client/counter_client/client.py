"""The client's public API: `Counters`."""

import json
import math
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from datetime import tzinfo
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Literal
from urllib.parse import quote

from . import cluster
from .buffer import Buffer
from .names import split_batch
from .reports import ReadOptions, Reports, warn_if_incomplete
from .results import (
    Cluster,
    Count,
    CounterError,
    MayHaveCounted,
    NotCounted,
    NotSafeYet,
    Unreachable,
)
from .times import Time, format_time
from .transport.node import Outcome, Request, Response, log
from .transport.own_writes import OwnWrites
from .transport.process import ProcessLocal
from .transport.router import INITIAL_BACKOFF_S, MAX_BACKOFF_S, Router
from .transport.sessions import new_key, part_key
from .transport.settings import load_settings
from .transport.streams import EventStreams

if TYPE_CHECKING:
    from typing_extensions import Unpack  # in `typing` from Python 3.11

NO_KEY = ""  # passing this key to `increment` turns deduplication off
MAX_SERVER_WAIT_S = 60.0
MAX_TRACKED_REPLICAS = 8


class Counters(Reports):
    """A client for a whole cluster. Create one per process; it is thread-safe and fork-safe.

    Unless a method says otherwise, it raises `Refused` if the cluster rejects the request,
    `Unreachable` if no node accepts it before the deadline, and ValueError for an empty name or
    a malformed key. Writes can also raise `MayHaveCounted` and `NotSafeYet`; see `increment`.

    Args:
        servers: Node URLs, as a list or separated by commas. Defaults to $COUNTER_SERVERS,
            then to http://localhost:8080.
        token: The API token. Defaults to one given in a URL (http://:TOKEN@box1:8080), then
            to $COUNTER_TOKEN, then to the contents of $COUNTER_TOKEN_FILE.
        ca_file: Certificates to trust for HTTPS. Defaults to $COUNTER_CA.
        cert: The paths of a client certificate and its private key.
        timeout: Seconds allowed for one attempt at one node. Reports get most of `deadline`.
        connect_timeout: Seconds allowed for a TCP handshake.
        deadline: Seconds allowed for a whole call, including retries.
        connect_deadline: A shorter deadline that applies while no node accepts connections.
            With 0, calls fail immediately during an outage.
        own_writes: Make every read except `watch` include this client's earlier writes,
            whichever node responds.
        discover: Ask `servers` for their peers, and send requests to those as well. Turn this
            off if `servers` is a proxy that requests must not bypass.
        sticky: Send a counter's reads and writes to the same node while it is healthy. By
            default, only increments with `min` or `max` are routed this way.

    Raises:
        ValueError: A URL or the token is malformed.
        OSError: A token or certificate file cannot be read.
    """

    def __init__(
        self,
        servers: str | Iterable[str] | None = None,
        *,
        token: str | None = None,
        ca_file: str | None = None,
        cert: tuple[str, str] | None = None,
        timeout: float = 2.0,
        connect_timeout: float = 0.5,
        deadline: float = 10.0,
        connect_deadline: float = math.inf,
        own_writes: bool = True,
        discover: bool = True,
        sticky: bool = False,
    ) -> None:
        urls, options = load_settings(servers, token, ca_file, cert, connect_timeout)
        self._router = Router(urls, options, timeout, connect_deadline, discover)
        self._timeout = timeout
        self._deadline_s = deadline
        self._sticky = sticky
        self._own_writes = OwnWrites(MAX_TRACKED_REPLICAS if own_writes else 0)
        self._streams = ProcessLocal(EventStreams)

    def close(self) -> None:
        """Close all connections and stop every `watch`. The client remains usable."""
        if streams := self._streams.pop():
            streams.close()
        self._router.close()

    def __enter__(self) -> "Counters":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def increment(
        self,
        name: str = "default",
        amount: int = 1,
        *,
        min: int | None = None,
        max: int | None = None,
        at: Time | None = None,
        key: str | None = None,
        key_ttl: float | None = None,
        acks: int = 1,
        durable: bool = False,
        deadline: float | None = None,
    ) -> Count:
        """Add `amount` to a counter exactly once and return the new value.

        Args:
            name: A counter name, optionally with a window such as "visits@1h".
            amount: May be negative. Pass 0 to check `min` or `max` without counting.
            min: Reject the increment if the result would be lower.
            max: Reject the increment if the result would be higher. All clients send a
                counter's bounded increments to the same node while it is healthy.
            at: When the event happened, which selects the window: an aware datetime, Unix time,
                a date in any time zone, or a string such as "2026-11".
            key: Calls with the same key count once. By default, a key is generated. "" turns
                deduplication off, so a retry after a lost response may count twice.
            key_ttl: How long your `key` lasts, from 60 seconds to 40 days. By default, and for a
                generated key, that is the node's --idempotency-window, normally an hour.
            acks: Wait until this many nodes have applied the increment.
            durable: Wait until the increment is on disk.
            deadline: Overrides the client's deadline, in seconds.

        Raises:
            OutOfBounds: The result would cross `min` or `max`. Nothing was counted.
            Refused: The request is invalid, forbidden or over a limit. Nothing was counted.
            Unreachable: No node accepted the request in time. Nothing was counted.
            MayHaveCounted: The response was lost. Retry with `key=error.key`.
            NotSafeYet: The increment was counted, but `acks` or `durable` timed out.
            ValueError: `name` is empty, `key` is not visible ASCII, or `at` has no time zone.
        """
        query = {"amount": amount, "min": min, "max": max, "at": format_time(at)}
        query |= self._wait_options(acks, durable, deadline)
        request = self._counter_request("POST", "increment", name, query)
        ends_at = self._ends_at(deadline)
        if amount == 0:  # nothing is written, so no key is needed and there is no id to track
            return self._router.call(request, ends_at).count()
        if key == NO_KEY:
            return self._track_write(self._router.call, request, ends_at).count()
        return self._write(request, key, key_ttl, ends_at).count()

    def increment_many(
        self,
        amounts: Mapping[str, int],
        *,
        at: Time | None = None,
        key: str | None = None,
        key_ttl: float | None = None,
        acks: int = 1,
        durable: bool = False,
        deadline: float | None = None,
    ) -> dict[str, Count]:
        """Add {name: amount} to several counters and return their new values.

        A batch of up to 1,000 names and 63 KiB is atomic; a larger one is sent in parts. The
        keyword arguments are those of `increment`, except that deduplication cannot be turned
        off: an empty `key` is replaced with a generated one.

        Raises:
            NotCounted: The batch was rejected, or no node accepted it. Nothing was counted.
            NotSafeYet: A single-part batch was counted, but `acks` or `durable` timed out.
            MayHaveCounted: Some parts may have been counted. Retry the whole batch with
                `key=error.key` to complete it.
        """
        query = {"at": format_time(at), **self._wait_options(acks, durable, deadline)}
        ends_at = self._ends_at(deadline)
        parts = [
            Request("POST", "/increments", query, json.dumps(part).encode())
            for part in split_batch(amounts)
        ]
        if len(parts) == 1:
            return self._write(parts[0], key, key_ttl, ends_at).counts()
        # A retry resends every part, so the cluster must remember the key of each part. Session
        # keys cannot be used, because a node remembers only the latest key of a session.
        if not key:
            key, key_ttl = new_key(self._router.clock.now()), None
        return self._write_parts(parts, key, key_ttl, ends_at)

    def reset(
        self,
        name: str,
        to: int = 0,
        *,
        at: Time | None = None,
        key: str | None = None,
        key_ttl: float | None = None,
    ) -> Count:
        """Set a counter, or its window at `at` (by default, now), to `to` and return its value.

        Concurrent increments that have not reached the node yet are added on top. `key` and
        `key_ttl` work as in `increment_many`.

        Raises:
            NotCounted: The reset was rejected, or no node accepted it. Nothing was changed.
            MayHaveCounted: The response was lost. Retry with `key=error.key`.
        """
        request = self._counter_request("POST", "reset", name, {"to": to, "at": format_time(at)})
        return self._write(request, key, key_ttl, self._ends_at()).count()

    def delete(self, name: str, *, key: str | None = None, key_ttl: float | None = None) -> Count:
        """Erase a counter with all its windows. Otherwise, this works like `reset`."""
        request = self._counter_request("DELETE", "count", name, {})
        return self._write(request, key, key_ttl, self._ends_at()).count()

    def buffer(
        self,
        *,
        interval: float = 0.05,
        most: int = 100_000,
        acks: int = 1,
        tz: tzinfo | None = None,
    ) -> Buffer:
        """Return a buffer that sums increments and sends them in the background.

        Args:
            interval: Seconds between batches.
            most: The buffer's capacity, in distinct counters and windows. When it is full,
                increments of any other counter are dropped.
            acks: The number of nodes that should apply each batch.
            tz: The time zone in which days, weeks and months begin, such as
                `ZoneInfo("Asia/Tokyo")`. Defaults to UTC.
        """
        write = partial(self._write_buffered, acks=acks)
        return Buffer(write, self._router.clock, interval, most, self._deadline_s, tz)

    def count(self, name: str = "default", **options: "Unpack[ReadOptions]") -> Count:
        """Return a counter's value or its sum over a period, or 0 if it does not exist.

        A period is one of `at`, `last`, or `start` with an optional `end`. Without one, a
        windowed counter's current window is read. Times are as for `increment`.

        Keyword Args:
            at: Read the window that contains this time.
            last: Read this many windows, ending with the current one.
            start: Read the windows from this time on, which must be the start of a window.
            end: Stop before this time, instead of after the current window.
            fresh: Include everything that any node counted before this call, or fail.
                "active" skips nodes that the cluster considers dead.
            after: The id of an increment that the value must include.
            deadline: Overrides the client's deadline, in seconds.
        """
        response = self._read_counter(name, **options)
        return response.count(response.json.get("total"))

    def watch(self, name: str = "default") -> Iterator[Count]:
        """Yield a counter's value now and as it changes, until `close` is called.

        An outage does not raise `Unreachable`; the client keeps trying to reconnect.
        """
        streams = self._streams.get()
        request = self._counter_request("GET", "watch", name, {})
        previous = None
        while not streams.closed.is_set():
            try:
                response = self._router.call(request, self._ends_at())
            except Unreachable:
                streams.closed.wait(MAX_BACKOFF_S)
                continue
            for value in streams.read(response):
                if value != previous:
                    yield response.count(value)
                previous = value
            streams.closed.wait(INITIAL_BACKOFF_S)  # a stopping node ends streams instantly

    def now(self) -> float:
        """Return the Unix time on a node's clock. A node is asked at most once a minute."""
        self._router.clock.sync(self._ends_at())
        return self._router.clock.now()

    def writable_prefixes(self) -> tuple[str, ...]:
        """Return the prefixes of the counters that the token may change. "" covers them all."""
        response = self._router.call(Request("GET", "/permissions"), self._ends_at())
        return tuple(response.json["write"])

    def peers(self, *, deadline: float | None = None) -> Cluster:
        """Ask every node for its view of the cluster, and report where they disagree.

        Raises:
            Unreachable: No node responded. If only some fail, they are listed as problems.
        """
        return cluster.compare_views(self._router.survey(self._ends_at(deadline)))

    def forget(self, address: str) -> None:
        """Remove a dead peer that will not come back, so that fresh reads stop waiting for it.

        Args:
            address: The peer's HOST:PORT, as `peers` shows it.

        Raises:
            ValueError: No node has a dead peer with this address.
        """
        cluster.forget(self._router, self.peers(), address)

    def inspect(self, url: str, path: str) -> Response:
        """GET a path such as "/metrics" from one of the nodes in `peers`, without failover.

        Failures are returned rather than raised. `status` is 0 if there was no response.
        """
        return self._router.probe(url, Request("GET", path))

    def _write(
        self, request: Request, key: str | None, key_ttl: float | None, ends_at: float
    ) -> Response:
        """Apply a write exactly once, under the caller's key or else a generated one."""
        if key:
            request = replace(request, key=key, key_ttl=key_ttl)
            return self._track_write(self._router.call, request, ends_at)
        return self._track_write(self._router.call_with_new_key, request, ends_at)

    def _write_buffered(
        self,
        amounts: Mapping[str, int],
        *,
        at: Time | None,
        key: str | None,
        acks: int,
        deadline: float,
    ) -> None:
        """Write one of a buffer's batches.

        Too few acks only cause a warning, since waiting for more would delay all later batches.
        """
        query = {
            "at": format_time(at),
            **self._wait_options(acks, durable=False, deadline=deadline),
        }
        body = json.dumps(amounts).encode()
        request = Request("POST", "/increments", query, body, best_effort=True)
        response = self._write(request, key, key_ttl=None, ends_at=self._ends_at(deadline))
        if response.outcome is Outcome.NOT_SAFE:
            log.warning("batch is under-replicated: acks=%d", response.count().acks)

    def _write_parts(
        self, parts: list[Request], key: str, key_ttl: float | None, ends_at: float
    ) -> dict[str, Count]:
        """Apply the parts of a batch in order, each under a key derived from `key`."""
        counts: dict[str, Count] = {}
        for index, request in enumerate(parts):
            try:
                counts |= self._write(request, part_key(key, index), key_ttl, ends_at).counts()
            except CounterError as error:
                if index == 0 and isinstance(error, NotCounted):
                    raise
                failure = MayHaveCounted(f"failed after counting {len(counts)} names: {error}")
                failure.key = key
                failure.tries = error.tries
                raise failure from error
        return counts

    def _track_write(
        self, send: Callable[[Request, float], Response], request: Request, ends_at: float
    ) -> Response:
        """Send a write and record its id for later reads to wait for."""
        try:
            response = send(request, ends_at)
        except NotSafeYet as error:
            self._own_writes.add(error.count.id)
            raise
        self._own_writes.add(response.json["id"])
        return response

    def _read_counter(self, name: str, **options: "Unpack[ReadOptions]") -> Response:
        response = self._read(self._counter_request("GET", "count", name, {}), **options)
        warn_if_incomplete(response)
        return response

    def _read(
        self,
        request: Request,
        *,
        at: Time | None = None,
        last: int | None = None,
        start: Time | None = None,
        end: Time | None = None,
        fresh: bool | Literal["active"] = False,
        after: str = "",
        deadline: float | None = None,
    ) -> Response:
        """Send a read that waits until the node has applied the writes that it must include."""
        query = {**request.query, "at": format_time(at), "last": last}
        query |= {"from": format_time(start), "to": format_time(end)}
        awaited = self._own_writes.ids
        if after:
            awaited += (after,)
        if fresh:  # a fresh read includes all earlier writes, so there is no need to list them
            query["fresh"] = str(fresh).lower()
        elif awaited:
            query["after"] = ",".join(awaited)
        if fresh or awaited:
            query["timeout"] = self._server_wait_s(deadline)
        try:
            return self._router.call(replace(request, query=query), self._ends_at(deadline))
        except Unreachable as error:
            if "after" in query and HTTPStatus.GATEWAY_TIMEOUT in error.statuses:
                # A node timed out waiting for these writes. If one was lost in a crash,
                # continuing to wait for it would make every later read fail too.
                self._own_writes.discard(awaited)
            raise

    def _counter_request(
        self, method: str, action: str, name: str, query: Mapping[str, Any]
    ) -> Request:
        """Return a request about one counter, which prefers that counter's node if need be."""
        if not name:
            raise ValueError("the counter name is empty")
        is_bounded = query.get("min") is not None or query.get("max") is not None
        # The suffix is left out because "@60m" and "@1h:24" are the same counter.
        affinity = name.partition("@")[0] if is_bounded or self._sticky else ""
        return Request(method, f"/{action}/{quote(name, safe='')}", query, affinity=affinity)

    def _ends_at(self, seconds: float | None = None) -> float:
        """Return the monotonic time by which a call that starts now must finish."""
        if seconds is None:
            seconds = self._deadline_s
        return time.monotonic() + seconds

    def _wait_options(self, acks: int, durable: bool, deadline: float | None) -> dict[str, Any]:
        """Return the query parameters that make a node wait for replication or for its disk."""
        query: dict[str, Any] = {}
        if acks > 1:
            query["acks"] = acks
        if durable:
            query["durable"] = "true"
        if query:
            query["timeout"] = self._server_wait_s(deadline)
        return query

    def _server_wait_s(self, deadline: float | None) -> float:
        """Return how many seconds a node may block and still respond before we time out."""
        timeout = min(self._timeout, deadline or self._deadline_s)
        return round(min(timeout / 2, MAX_SERVER_WAIT_S), 3)
