"""The public API: `Counters`."""

import contextlib
import csv
import io
import json
import secrets
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal
from urllib.parse import quote

from urllib3.exceptions import HTTPError

from . import values
from .buffer import Buffer, Sender
from .errors import CounterError, Unreachable
from .transport.clock import ClusterClock
from .transport.failover import Failover
from .transport.node import Key, Request, Response
from .transport.settings import Settings
from .values import (
    AnyRow,
    Bounded,
    Count,
    ReadOptions,
    Receipt,
    ReportOptions,
    Row,
    Sum,
    Time,
    Window,
    WriteOptions,
)

if TYPE_CHECKING:
    from typing_extensions import Unpack  # in `typing` from Python 3.11

PAGE_SIZE = 1000
MAX_EXACT = 10_000  # a larger unique count is an estimate
MIN_KEY_TTL_S = 60.0
MAX_SERVER_WAIT_S = 60.0
RECONNECT_DELAY_S = 1.0


class Counters:
    """A client for a whole cluster. Create one and share it; it is thread-safe and fork-safe.

    All calls about one counter go to the same node while that is healthy, so they see each
    other at once. A batch or a report involves the counters of several nodes, so a read may miss
    the last few milliseconds of writes unless it has `fresh` or `after`.

    Any call can raise `Refused` or `Unreachable`, and a write also `MayHaveCounted` or
    `NotSafeYet`. `WriteOptions` and `ReadOptions` describe the `**options`.

    Args:
        servers: Node URLs, as a list or separated by commas. Give all clients the same ones.
            Defaults to $COUNTER_SERVERS, then to http://localhost:8080.
        token: The API token. Defaults to one in a URL (http://:TOKEN@box1:8080), then to
            $COUNTER_TOKEN, then to the contents of $COUNTER_TOKEN_FILE.
        ca_file: Certificates to trust for HTTPS. Defaults to $COUNTER_CA.
        cert: The paths of a client certificate and its private key.
        timeout: Seconds to wait for one node before trying the next.
        deadline: Seconds allowed for a whole call. Only a stalled DNS lookup or a response that
            trickles in can exceed it.
        retry_window: Seconds that nodes remember a generated key beyond the deadline. That is
            how long you may retry with `error.key`.
        fail_fast: Give up as soon as every node is down, instead of waiting for one to return.
    """

    def __init__(
        self,
        servers: str | Iterable[str] | None = None,
        *,
        token: str | None = None,
        ca_file: str | None = None,
        cert: tuple[str, str] | None = None,
        timeout: float = 2.0,
        deadline: float = 10.0,
        retry_window: float = 120.0,
        fail_fast: bool = False,
    ) -> None:
        self.deadline = deadline
        self.retry_window = max(retry_window, MIN_KEY_TTL_S)
        self._timeout = timeout
        self._clock = ClusterClock()
        settings = Settings(servers, token, ca_file, cert)
        self._failover = Failover(settings, self._clock, timeout, fail_fast)

    def close(self) -> None:
        """Close idle connections. The client remains usable."""
        for node in self._failover.nodes:
            node.close()

    def __enter__(self) -> "Counters":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # Writes

    def increment(
        self,
        name: str = "default",
        amount: int = 1,
        *,
        min: int | None = None,
        max: int | None = None,
        at: Time | None = None,
        **options: "Unpack[WriteOptions]",
    ) -> Count:
        """Add `amount` to a counter exactly once, and return the new value.

        Args:
            name: A counter name, optionally with a window such as "visits@1h".
            amount: May be negative, or 0 to check `min` or `max` without counting.
            min: Raise `OutOfBounds` instead if the result would be lower.
            max: Raise `OutOfBounds` instead if the result would be higher.
            at: When the event happened, which selects the window.
        """
        request = _for_counter(name, "POST", "/increment", amount=amount, min=min, max=max, at=at)
        return _count(self._write(request, **options))

    def add_member(
        self, name: str, member: str, *, at: Time | None = None, **options: "Unpack[WriteOptions]"
    ) -> Count:
        """Add a member to a counter such as "users@1d:unique", and return its window's count.

        Adding a member twice does no harm, so this sends no idempotency key unless you give one.
        """
        request = _for_counter(name, "POST", "/increment", at=at)
        request.body = json.dumps({"member": member}).encode()  # a URL might end up in a log
        return _count(self._write(request, **(WriteOptions(key="") | options)))

    def increment_many(
        self,
        amounts: Mapping[str, int | Bounded | str | list[str]],
        *,
        at: Time | None = None,
        **options: "Unpack[WriteOptions]",
    ) -> dict[str, int]:
        """Make up to 1,000 changes atomically, and return the new values.

        Each name has an amount, or one with bounds such as {"amount": -30, "min": 0}, or the
        members to add. If any bound would be crossed, this raises `OutOfBounds` and counts nothing.

        The batch goes to the node of the first name that has bounds, so put the widest limit first.
        Without bounds, it goes to the node of the name that sorts first.
        """
        body = json.dumps(dict(amounts)).encode()
        objects = {name: each for name, each in amounts.items() if isinstance(each, dict)}
        bounded = [name for name, each in objects.items() if "min" in each or "max" in each]
        first = bounded[0] if bounded else min(amounts, default="")
        request = Request("POST", "/increments", {"at": at}, name=first, body=body)
        return _counts(self._write(request, **options).fields)

    def reset(
        self, name: str, to: int = 0, *, at: Time | None = None, **options: "Unpack[WriteOptions]"
    ) -> Count:
        """Set a counter, or its window at `at`. Concurrent increments are added on top."""
        return _count(self._write(_for_counter(name, "POST", "/reset", to=to, at=at), **options))

    def delete(self, name: str, **options: "Unpack[WriteOptions]") -> Count:
        """Erase a counter with all its windows."""
        return _count(self._write(_for_counter(name, "DELETE", "/count"), **options))

    def write_rows(
        self,
        rows: Sequence[AnyRow],
        *,
        replace: bool = False,
        dry_run: bool = False,
        **options: "Unpack[WriteOptions]",
    ) -> Receipt:
        """Add up to 1,000 rows, each at its own time, and skip those that cannot be counted.

        The rows go to the node of the first one. If `acks` or `durable` times out, the receipt
        says so, and `NotSafeYet` is not raised.

        Args:
            rows: At most 64 KiB as JSON. `counter_client.values.batches` splits a longer list.
            replace: Set the counters or windows instead of adding to them.
            dry_run: Only find out which rows would be skipped.
        """
        body, in_order = values.encode_batch(rows)
        query = {"mode": "set" if replace else None, "dry_run": dry_run or None}
        first = rows[0].name if rows else ""
        request = Request("POST", "/increments", query, name=first, body=body, is_lenient=True)
        response = self._write(request, **options)
        rejections = response.fields.get("rejected", [])
        return Receipt(
            rejected=[(in_order[each["entry"]], each["detail"]) for each in rejections],
            replayed=response.is_replay,
            confirmed=response.http.status == 200,
        )

    def buffer(self, *, interval: float = 1.0, capacity: int = 100_000, acks: int = 1) -> Buffer:
        """Return a buffer, which sums increments in memory and sends them in the background.

        Args:
            interval: Seconds between sends.
            capacity: How many sums to hold during an outage. Further ones are dropped.
            acks: How many nodes should apply a batch. If fewer do, the buffer logs a warning.
        """
        return Buffer(lambda: Sender(self, self._clock, interval, capacity, acks))

    # Reads of one counter

    def count(self, name: str = "default", **options: "Unpack[ReadOptions]") -> Count:
        """Return a counter's value, its current window's, or its total over a period."""
        fields = self._read(_for_counter(name, "GET", "/count"), **options).fields
        return _to_count(fields["total"] if "total" in fields else fields["count"], fields)

    def windows(self, name: str, **options: "Unpack[ReadOptions]") -> list[tuple[datetime, int]]:
        """Return (start, count) for each window in a period, by default all, oldest first."""
        if all(options.get(option) is None for option in ("at", "last", "start", "end")):
            options["last"] = "all"
        fields = self._read(_for_counter(name, "GET", "/count"), **options).fields
        if "windows" in fields:
            return _windows(fields)
        return [(values.parse_time(fields["window"]["start"]), _to_count(fields["count"], fields))]

    def current_window(self, name: str, *, deadline: float | None = None) -> Window:
        """Return when a counter's current window starts and ends, and the last two counts."""
        fields = self._read(_for_counter(name, "GET", "/count"), last=2, deadline=deadline).fields
        (_, previous), (start, current) = _windows(fields)
        return Window(start, start.timestamp() + fields["window"]["seconds"], current, previous)

    def watch(self, name: str = "default") -> Iterator[int]:
        """Yield a counter's value now and whenever it changes. Outages are waited out."""
        previous = None
        while True:
            with contextlib.suppress(Unreachable, HTTPError):
                for count in self._stream(name):
                    if count != previous:
                        previous = count
                        yield count
            time.sleep(RECONNECT_DELAY_S)

    def _stream(self, name: str) -> Iterator[int]:
        """Yield a counter's values until the connection ends."""
        yield self.count(name)  # this also moves on from a node that hangs or is still joining
        with self._read(_for_counter(name, "GET", "/watch")).http as stream:
            for line in iter(stream.readline, b""):
                if line.startswith(b"data: ") and line.endswith(b"\n"):
                    event = json.loads(line.removeprefix(b"data: "))
                    if event.get("joining"):
                        return
                    yield _to_count(event["count"], event)

    # Reports on all counters with a prefix; see `ReportOptions`. One that would be incomplete
    # raises Refused. A total of unique counters is the size of their union.

    def top(
        self, prefix: str = "", limit: int = 10, **options: "Unpack[ReportOptions]"
    ) -> list[tuple[str, int]]:
        """Return (name, count) for the largest counters with a prefix, up to 1,000."""
        response = self._report("/counts", prefix, options, order="value", limit=limit)
        return list(_counts(response.fields).items())

    def counts(
        self, prefix: str = "", **options: "Unpack[ReportOptions]"
    ) -> Iterator[tuple[str, int]]:
        """Yield (name, count) for every counter with a prefix, by name, a page at a time."""
        start = None
        while True:
            page = self._report("/counts", prefix, options, start=start, limit=PAGE_SIZE).fields
            yield from _counts(page).items()
            start = page["next"]
            if start is None:
                return

    def sum(self, prefix: str = "", **options: "Unpack[ReportOptions]") -> Sum:
        """Add up the counters with a prefix, in total and window by window."""
        fields = self._report("/sum", prefix, options).fields
        total = _to_count(fields["total"], fields)
        return Sum(total, fields["counters"], _windows(fields))

    def rows(self, prefix: str = "", **options: "Unpack[ReportOptions]") -> Iterator[Row]:
        """Yield (name, start, count) for each written window, all from one moment."""
        for line in csv.DictReader(io.StringIO(self.export(prefix, **options))):
            at = values.parse_time(line["start"]) if line["start"] else None
            count = _to_count(int(line["count"]), {"exact": line.get("exact") != "false"})
            yield Row(values.unescape_formulas(line["name"]), at, count)

    def export(self, prefix: str = "", **options: "Unpack[ReportOptions]") -> str:
        """Return `rows` as CSV. A download that is cut short is retried, never returned.

        Of a unique counter, it has the counts but not the members, and an extra column `exact`.
        """
        return self._report("/counts", prefix, options, format="csv").http.data.decode()

    # The nodes

    def ping(self, *, deadline: float | None = None) -> None:
        """Raise `Unreachable` unless some node is ready."""
        self._read(Request("GET", "/readyz"), deadline=deadline)

    def now(self, *, deadline: float | None = None) -> float:
        """Return the nodes' Unix time. This asks a node at most about once a minute."""
        if self._clock.needs_check():
            asked_at = time.time()
            response = self._read(Request("GET", "/time"), deadline=deadline)
            self._clock.check(response.fields["time"], asked_at)
        return time.time() + self._clock.offset

    def node_for(self, name: str) -> str:
        """Return the URL of the node to which calls about a counter currently go."""
        return self._failover.rank(name)[0].url

    def peers(self) -> dict[str, Mapping[str, Any] | CounterError]:
        """Return each server's response to GET /peers, or else its error, by URL."""
        outcomes: dict[str, Mapping[str, Any] | CounterError] = {}
        for node in self._failover.nodes:
            try:
                outcomes[node.url] = node.send(Request("GET", "/peers"), self._timeout).fields
            except CounterError as error:
                outcomes[node.url] = error
        return outcomes

    def forget(self, address: str) -> None:
        """Remove the dead peer at HOST:PORT for good, or raise ValueError if there is none."""
        peers = self._read(Request("GET", "/peers")).fields["peers"]
        dead = [peer for peer in peers if peer["state"] == "dead"]
        matches = [peer for peer in dead if peer["address"] == address]
        if not matches:
            addresses = ", ".join(peer["address"] for peer in dead) or "none"
            raise ValueError(f"{address} is not a dead peer; dead peers: {addresses}")
        for peer in matches:
            self._write(Request("POST", f"/peers/{peer['id']}/forget"), key="")

    def _write(
        self,
        request: Request,
        *,
        key: str | None = None,
        key_ttl: float | None = None,
        key_time: float | None = None,
        acks: int = 1,
        durable: bool = False,
        deadline: float | None = None,
    ) -> Response:
        deadline = self.deadline if deadline is None else deadline
        if key is None:
            key, key_ttl = secrets.token_urlsafe(16), max(deadline, 0) + self.retry_window
        if key:
            request.key = Key(key, key_ttl, first_sent_at=key_time or time.time())
            if key_time:  # this is a retry, and so it may have counted
                request.key.clock_offset = self._clock.offset
        if acks > 1 or durable:
            wait = self._server_wait(request, deadline)
            request.query |= {"acks": acks, "durable": durable, "timeout": wait}
        return self._failover.send(request, deadline)

    def _read(
        self,
        request: Request,
        *,
        at: Time | None = None,
        last: int | Literal["all"] | None = None,
        start: Time | None = None,
        end: Time | None = None,
        fresh: bool | Literal["active"] = False,
        after: str | None = None,
        deadline: float | None = None,
    ) -> Response:
        deadline = self.deadline if deadline is None else deadline
        request.query |= {"at": at, "last": last, "from": start, "to": end}
        if fresh or after:
            wait = self._server_wait(request, deadline)
            request.query |= {"fresh": fresh, "after": after, "timeout": wait}
        return self._failover.send(request, deadline)

    def _report(self, path: str, prefix: str, options: Mapping[str, Any], **query: Any) -> Response:
        rest = dict(options)
        query |= {name: rest.pop(name, None) for name in ("window", "match", "by")}
        query["prefix"] = prefix or None
        return self._read(Request("GET", path, query, name=prefix, is_report=True), **rest)

    def _server_wait(self, request: Request, deadline: float) -> float:
        """Return how long a node may wait for its peers, and still respond before we move on."""
        timeout = self._failover.attempt_timeout(request, deadline, len(self._failover.nodes))
        return round(min(timeout / 2, MAX_SERVER_WAIT_S), 3)


def _for_counter(name: str, method: str, path: str, **query: Any) -> Request:
    if not name:
        raise ValueError("the counter name is empty")
    return Request(method, f"{path}/{quote(name, safe='', errors='surrogateescape')}", query, name)


def _to_count(value: int, fields: Mapping[str, Any]) -> Count:
    count = Count(value)
    count.exact = fields.get("exact", True) or value <= MAX_EXACT
    return count


def _counts(fields: Mapping[str, Any]) -> dict[str, int]:
    counts = fields["counts"].items()
    return {name: _to_count(n, fields) if name.endswith(":unique") else n for name, n in counts}


def _count(response: Response) -> Count:
    fields = response.fields
    count = _to_count(fields.get("count", 0), fields)  # a token that may only count gets no value
    count.id = fields.get("id", "")
    count.acks = fields.get("acks", 1)
    count.replayed = response.is_replay
    return count


def _windows(fields: Mapping[str, Any]) -> list[tuple[datetime, int]]:
    return [(values.parse_time(start), _to_count(n, fields)) for start, n in fields["windows"]]
