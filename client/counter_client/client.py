"""The public API: `Counters`."""

import contextlib
import csv
import io
import json
import math
import re
import secrets
import time
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal, TypedDict
from urllib.parse import quote

from urllib3.exceptions import HTTPError

from .buffer import Buffer
from .errors import CounterError, Unreachable
from .settings import Settings
from .transport import MAX_BACKOFF_S, Reply, Request, Transport
from .values import Count, Receipt, Row, Sum, Time, parse_time, to_text

if TYPE_CHECKING:
    from typing_extensions import Unpack  # in `typing` from Python 3.11

PAGE_SIZE = 1000
REPLAYED = "Idempotent-Replayed"
MAX_SERVER_WAIT_S = 60.0
# The apostrophe that a node puts before a formula in CSV, so that no spreadsheet runs it.
FORMULA_ESCAPE = re.compile(r"""(?<![^,;])'(?=[\s"']*[-+=@\uff0b\uff0d\uff1d\uff20])""")


class WriteOptions(TypedDict, total=False):
    """The keyword arguments of every write.

    Attributes:
        key: Calls with the same key count once. By default, each call generates one. "" sends
            none, so a failover may count twice.
        key_ttl: How many seconds your `key` lasts, from 60 to 40 days' worth. By default, the
            node decides, and normally keeps it for an hour.
        acks: Wait until this many nodes have applied the write.
        durable: Wait until the write is on disk.
        deadline: Overrides the client's deadline.
    """

    key: str | None
    key_ttl: float | None
    acks: int
    durable: bool
    deadline: float | None


class ReadOptions(TypedDict, total=False):
    """The keyword arguments of every read. A period is `at`, `last`, or `start` and `end`.

    Attributes:
        at: Read the window that contains this time.
        last: Read this many windows, or "all" that are retained, ending with the current one.
        start: Read from the window that starts at this time.
        end: Stop before this time, instead of after the current window.
        fresh: Include everything that any node counted before this call, or fail. "active"
            skips the nodes that the cluster considers dead.
        after: The `id` of a write that the result must include.
        deadline: Overrides the client's deadline.
    """

    at: Time | None
    last: int | Literal["all"] | None
    start: Time | None
    end: Time | None
    fresh: bool | Literal["active"]
    after: str | None
    deadline: float | None


class Counters:
    """A client for a whole cluster. Create one and share it; it is thread-safe and fork-safe.

    All calls about one counter go to the same node while that is healthy, so they see each
    other at once. Batches and reports cover several nodes' counters, and can lag by the
    replication delay unless the read has `fresh` or `after`.

    Any call can raise `Refused` or `Unreachable`, and a write also `MayHaveCounted` or
    `NotSafeYet`.

    Args:
        servers: Node URLs, as a list or separated by commas. Give all clients the same ones.
            Defaults to $COUNTER_SERVERS, then to http://localhost:8080.
        token: The API token. Defaults to one in a URL (http://:TOKEN@box1:8080), then to
            $COUNTER_TOKEN, then to the contents of $COUNTER_TOKEN_FILE.
        ca_file: Certificates to trust for HTTPS. Defaults to $COUNTER_CA.
        cert: The paths of a client certificate and its private key.
        timeout: Seconds to wait for one node before trying the next.
        deadline: Seconds allowed for a whole call. A stalled DNS lookup can exceed it.
        retry_window: Seconds that nodes remember a generated key beyond the deadline. That is
            how long you may retry with `error.key`. Each key costs every node about 250 bytes.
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
        self.retry_window = max(retry_window, 60)  # the shortest TTL that nodes accept
        self._timeout = timeout
        self._transport = Transport(Settings(servers, token, ca_file, cert), timeout, fail_fast)

    def close(self) -> None:
        """Close idle connections. The client remains usable."""
        for node in self._transport.nodes:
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
        request = _about(name, "POST", "/increment", amount=amount, min=min, max=max, at=at)
        return _count(self._write(request, **options))

    def increment_many(
        self,
        amounts: Mapping[str, int],
        *,
        at: Time | None = None,
        **options: "Unpack[WriteOptions]",
    ) -> dict[str, int]:
        """Add {name: amount} to up to 1,000 counters atomically, and return their new values."""
        body = json.dumps(dict(amounts)).encode()
        request = Request("POST", "/increments", {"at": at}, min(amounts, default=""), body)
        return dict(self._write(request, **options).json["counts"])

    def reset(
        self, name: str, to: int = 0, *, at: Time | None = None, **options: "Unpack[WriteOptions]"
    ) -> Count:
        """Set a counter, or its window at `at`. Concurrent increments are added on top."""
        return _count(self._write(_about(name, "POST", "/reset", to=to, at=at), **options))

    def delete(self, name: str, **options: "Unpack[WriteOptions]") -> Count:
        """Erase a counter with all its windows."""
        return _count(self._write(_about(name, "DELETE", "/count"), **options))

    def write_rows(
        self,
        rows: Iterable[Row],
        *,
        replace: bool = False,
        dry_run: bool = False,
        **options: "Unpack[WriteOptions]",
    ) -> Receipt:
        """Add up to 1,000 rows, each at its own time, and skip those that cannot be counted.

        With `replace`, set their counters or windows instead. With `dry_run`, change nothing.
        """
        rows = list(rows)
        body = json.dumps([[name, at and to_text(at), amount] for name, at, amount in rows])
        query = {"mode": "set" if replace else None, "dry_run": dry_run or None}
        request = Request("POST", "/bulk", query, rows[0].name, body.encode(), is_bulk=True)
        reply = self._write(request, **options)
        rejected = [(rows[each["row"]], each["detail"]) for each in reply.json["rejected"]]
        return Receipt(rejected, REPLAYED in reply.http.headers)

    def buffer(self, *, interval: float = 1.0, capacity: int = 100_000) -> Buffer:
        """Return a buffer that holds up to `capacity` sums, and sends every `interval` seconds."""
        return Buffer(self, interval, capacity)

    # Reads of one counter

    def count(self, name: str = "default", **options: "Unpack[ReadOptions]") -> int:
        """Return a counter's value, its current window's, or its sum over a period."""
        fields = self._read(_about(name, "GET", "/count"), **options).json
        return int(fields.get("total", fields["count"]))

    def windows(self, name: str, **options: "Unpack[ReadOptions]") -> list[tuple[datetime, int]]:
        """Return (start, count) for each window in a period, by default all, oldest first."""
        if all(options.get(option) is None for option in ("at", "last", "start", "end")):
            options["last"] = "all"
        fields = self._read(_about(name, "GET", "/count"), **options).json
        return _windows(fields.get("windows") or [(fields["window"]["start"], fields["count"])])

    def watch(self, name: str = "default") -> Iterator[int]:
        """Yield a counter's value now and whenever it changes. Outages are waited out."""
        request = _about(name, "GET", "/watch")
        previous = None
        while True:
            with contextlib.suppress(Unreachable, HTTPError):
                for event in _events(self._transport.send(request, self.deadline)):
                    if event["count"] != previous and not event.get("joining"):
                        previous = event["count"]
                        yield previous
            time.sleep(MAX_BACKOFF_S)

    # Reports on all counters with a prefix. `window` selects one width, such as "1d", or with
    # "none" the plain counters. A report that cannot be exact raises Refused.

    def top(
        self,
        prefix: str = "",
        limit: int = 10,
        *,
        window: str | None = None,
        **options: "Unpack[ReadOptions]",
    ) -> list[tuple[str, int]]:
        """Return (name, count) for the largest counters with a prefix, up to 1,000."""
        request = _report("/counts", prefix, window, order="value", limit=limit)
        return list(self._read(request, **options).json["counts"].items())

    def counts(
        self, prefix: str = "", *, window: str | None = None, **options: "Unpack[ReadOptions]"
    ) -> Iterator[tuple[str, int]]:
        """Yield (name, count) for every counter with a prefix, by name, a page at a time."""
        page: Mapping[str, Any] = {}
        while not page or page["next"]:
            request = _report("/counts", prefix, window, start=page.get("next"), limit=PAGE_SIZE)
            page = self._read(request, **options).json
            yield from page["counts"].items()

    def sum(
        self, prefix: str = "", *, window: str | None = None, **options: "Unpack[ReadOptions]"
    ) -> Sum:
        """Add up the counters with a prefix, in total and window by window."""
        fields = self._read(_report("/sum", prefix, window), **options).json
        return Sum(fields["total"], fields["counters"], _windows(fields["windows"]))

    def rows(
        self, prefix: str = "", *, window: str | None = None, **options: "Unpack[ReadOptions]"
    ) -> Iterator[Row]:
        """Return (name, start, count) for each written window, all from one moment."""
        lines = csv.reader(io.StringIO(self.export(prefix, window=window, **options)))
        next(lines)  # the header
        return (
            Row(FORMULA_ESCAPE.sub("", name), parse_time(start) if start else None, int(count))
            for name, start, count in lines
        )

    def export(
        self, prefix: str = "", *, window: str | None = None, **options: "Unpack[ReadOptions]"
    ) -> str:
        """Return `rows` as CSV. A download that is cut short is retried, never returned."""
        request = _report("/counts", prefix, window, format="csv")
        return self._read(request, **options).http.data.decode()

    # The nodes

    def ping(self, *, deadline: float | None = None) -> None:
        """Raise `Unreachable` unless some node is ready."""
        self._read(Request("GET", "/readyz"), deadline=deadline)

    def peers(self) -> dict[str, Mapping[str, Any] | CounterError]:
        """Return each server's response to GET /peers, or else its error, by URL."""
        answers: dict[str, Mapping[str, Any] | CounterError] = {}
        for node in self._transport.nodes:
            try:
                answers[node.url] = node.send(Request("GET", "/peers"), self._timeout).json
            except CounterError as error:
                answers[node.url] = error
        return answers

    def _write(
        self,
        request: Request,
        *,
        key: str | None = None,
        key_ttl: float | None = None,
        acks: int = 1,
        durable: bool = False,
        deadline: float | None = None,
    ) -> Reply:
        deadline = self.deadline if deadline is None else deadline
        if key is None:
            key, key_ttl = secrets.token_urlsafe(16), max(deadline, 0) + self.retry_window
        if key:
            request.headers["Idempotency-Key"] = key
        if key and key_ttl:
            request.headers["Idempotency-TTL"] = str(math.ceil(key_ttl))
        if acks > 1 or durable:
            request.query |= {"acks": acks, "durable": durable, "timeout": self._wait(deadline)}
        return self._transport.send(request, deadline)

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
    ) -> Reply:
        deadline = self.deadline if deadline is None else deadline
        request.query |= {"at": at, "last": last, "from": start, "to": end}
        if fresh or after:
            request.query |= {"fresh": fresh, "after": after, "timeout": self._wait(deadline)}
        return self._transport.send(request, deadline)

    def _wait(self, deadline: float) -> float:
        """Return how long a node may wait for its peers, and still respond within its turn."""
        turn = min(self._timeout, deadline / len(self._transport.nodes))
        return round(min(turn / 2, MAX_SERVER_WAIT_S), 3)


def _about(name: str, method: str, path: str, **query: Any) -> Request:
    if not name:
        raise ValueError("the counter name is empty")
    return Request(method, f"{path}/{quote(name, safe='')}", query, name)


def _report(path: str, prefix: str, window: str | None, **query: Any) -> Request:
    return Request("GET", path, {"prefix": prefix, "window": window, **query}, prefix, is_bulk=True)


def _count(reply: Reply) -> Count:
    count = Count(reply.json.get("count", 0))  # a token that may only count gets no value
    count.id, count.acks = reply.json.get("id", ""), reply.json.get("acks", 1)
    count.replayed = REPLAYED in reply.http.headers
    return count


def _events(reply: Reply) -> Iterator[Any]:
    with reply.http as stream:
        for line in iter(stream.readline, b""):
            if line.startswith(b"data: ") and line.endswith(b"\n"):
                yield json.loads(line.removeprefix(b"data: "))


def _windows(pairs: Iterable[tuple[str, int]]) -> list[tuple[datetime, int]]:
    return [(parse_time(start), count) for start, count in pairs]
