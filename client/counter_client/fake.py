"""`FakeCounters`: the real client on top of an in-memory stand-in for the cluster."""

import collections
import csv
import io
import itertools
import json
import math
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timezone
from http import HTTPStatus
from typing import Any
from urllib.parse import unquote

from .client import Counters
from .names import DEFAULT_KEEP, WindowSpec, escape_formulas, series_name, window_spec
from .results import Count, CounterError
from .times import format_timestamp, is_future, parse_span
from .transport.node import Outcome, Request, Response
from .transport.router import NodeClock, Router, to_error
from .transport.sessions import TIMED_KEY, new_key
from .transport.settings import ConnectionOptions

FAKE_URL = "http://fake"
FAKE_REPLICA = "00000000-0000-8000"
WATCH_INTERVAL_S = 0.01
DEFAULT_KEY_TTL_S = 3600
MIN_KEY_TTL_S = 60
MAX_KEY_TTL_S = 40 * 86_400
PERIODS = {"at", "last", "from"}
MAX_WINDOWS = 2000  # more than any counter retains; a period may end in the year 9999

Query = Mapping[str, Any]
Fields = dict[str, Any]  # the JSON body of a response


class FakeCounters(Counters):
    """An in-memory `Counters`. It does not validate names, remove old windows or run out of space.

    There are no nodes, so `peers` and `inspect` raise NotImplementedError.

    Args:
        now: Returns the Unix time, which selects the current window.

    Attributes:
        error: While this is set, every call raises it.
    """

    def __init__(self, now: Callable[[], float] = time.time) -> None:
        super().__init__(FAKE_URL, token="")
        self.error: CounterError | None = None
        self._router = _FakeRouter(now, self._raise_if_failing)

    def watch(self, name: str = "default") -> Iterator[Count]:
        closed = self._streams.get().closed
        previous = None
        while not closed.wait(WATCH_INTERVAL_S):
            count = self.count(name)
            if count != previous:
                yield count
            previous = count

    def _raise_if_failing(self) -> None:
        if self.error is not None:
            raise self.error


class _FakeClock(NodeClock):
    """A clock that always reports the time of the test's `now` function."""

    def __init__(self, now: Callable[[], float], raise_if_failing: Callable[[], None]) -> None:
        self.offset = 0.0
        self.monotonic = now
        self._raise_if_failing = raise_if_failing

    def sync(self, ends_at: float, force: bool = False) -> None:
        self._raise_if_failing()


class _Rejected(Exception):
    """A request that a node would reject. The arguments are parts of the error response."""

    def __init__(
        self,
        detail: str,
        status: int = 400,
        problem: str = "",
        retry_after: int = 0,
        **fields: Any,
    ) -> None:
        self.detail = detail
        self.status = int(status)
        self.retry_after = retry_after
        self.fields = {"type": f"/problems/{problem}", **fields} if problem else fields


@dataclass
class _Counter:
    """A counter's values by window start. A plain counter has no spec and one value, at None."""

    series: str
    spec: WindowSpec | None
    values: dict[int | None, int] = field(default_factory=dict)

    @property
    def name(self) -> str:
        """The name that listings show."""
        if self.spec is None or self.spec.keep in (None, DEFAULT_KEEP):
            return self.series
        return f"{self.series}:{self.spec.keep}"

    @property
    def kind(self) -> str:
        """The value of `window` that selects this counter."""
        return self.spec.kind if self.spec else "none"

    def start(self, at: str | None, now: float) -> int | None:
        """Return the start of the window that a write at `at`, by default now, goes to."""
        if self.spec is None:
            return None
        start = _window_at(self.spec, at) if at else self.spec.start(now)
        if at and is_future(_parse_span(at), now):
            raise _Rejected("at is in the future", problem="time-in-future")
        if self.has_expired(start, now):
            raise _Rejected(f"{self.name} no longer retains that window", problem="window-expired")
        return start

    def total(self, starts: Iterable[int | None]) -> int:
        """Return the sum of some windows."""
        return sum(self.values.get(start, 0) for start in starts)

    def written(self, starts: Iterable[int | None]) -> list[int | None]:
        """Return those of some windows that have a value, oldest first."""
        return sorted(self.values.keys() & starts, key=lambda start: start or 0)

    def has_expired(self, start: int | None, now: float) -> bool:
        """Return whether a node would no longer retain a window."""
        return bool(self.spec and start is not None and start < self.spec.oldest_start(now))

    def check_bounds(self, start: int | None, amount: int, query: Query, now: float) -> None:
        """Reject an increment that would cross `min` or `max`."""
        count = self.total([start])
        if not query.get("min", -math.inf) <= count + amount <= query.get("max", math.inf):
            end = self.spec.start(start, shift=1) if self.spec and start is not None else now
            retry_after = max(0, math.ceil(end - now))
            detail = "the new count would be below min or above max"
            raise _Rejected(detail, HTTPStatus.CONFLICT, "out-of-bounds", retry_after, count=count)


@dataclass
class _Record:
    """A write that was counted under an idempotency key."""

    content: object
    id: str
    expires_at: float


class _FakeRouter(Router):
    """Serves requests from memory instead of sending them."""

    def __init__(self, now: Callable[[], float], raise_if_failing: Callable[[], None]) -> None:
        options = ConnectionOptions(token="", ca_file=None, cert=None, connect_timeout=0)
        super().__init__([FAKE_URL], options, timeout=0, connect_deadline=0, discover=False)
        self.clock = _FakeClock(now, raise_if_failing)
        self._now = now
        self._raise_if_failing = raise_if_failing
        [self._node] = self.nodes()
        self._lock = threading.Lock()  # guards everything below
        self._counters: dict[str, _Counter] = {}  # by series name
        self._records: dict[str, _Record] = {}  # by idempotency key
        self._sequences = itertools.count(1)

    def call(self, request: Request, ends_at: float) -> Response:
        self._raise_if_failing()
        try:
            with self._lock:
                return self._serve(request)
        except _Rejected as error:
            response = Response(
                self._node,
                Outcome.REJECTED,
                detail=error.detail,
                status=error.status,
                json=error.fields,
                retry_after=error.retry_after,
            )
            raise to_error(request, [response]) from None

    def probe(self, url: str, request: Request) -> Response:
        self._raise_if_failing()
        raise NotImplementedError("FakeCounters has no nodes to inspect")

    def _serve(self, request: Request) -> Response:
        action, _, name = unquote(request.path.removeprefix("/")).partition("/")
        query = {key: value for key, value in request.query.items() if value is not None}
        match request.method, action:
            case "POST", "increment":
                return self._write(request, action, query, {name: query["amount"]})
            case "POST", "increments":
                return self._write(request, action, query, json.loads(request.body or b""))
            case "POST", "reset":
                return self._write(request, action, query, {name: query["to"]})
            case "DELETE", "count":
                return self._write(request, "delete", query, {name: 0})
            case "GET", "count":
                counter = self._counters.get(series_name(name)) or self._find(name)
                fields = _read(counter, query, self._now())
            case "GET", "counts" if "format" in query:
                body = _format_csv(self._match(query), query, self._now())
                fields = _list(self._match(query), query, self._now())  # for `incomplete`
                return Response(self._node, Outcome.OK, body=body, json=fields)
            case "GET", "counts":
                fields = _list(self._match(query), query, self._now())
            case "GET", "sum":
                fields = _sum(self._match(query), query, self._now())
            case _:
                raise NotImplementedError(f"FakeCounters does not support {request.path}")
        return Response(self._node, Outcome.OK, json=fields)

    def _find(self, name: str) -> _Counter:
        """Return a counter as a write sees it: with the longer of its own KEEP and the name's."""
        series, spec = series_name(name), window_spec(name)
        if series not in self._counters:
            return _Counter(series, spec and replace(spec, keep=spec.keep or spec.default_keep))
        counter = self._counters[series]
        if spec and spec.keep and counter.spec and spec.keep > (counter.spec.keep or DEFAULT_KEEP):
            return replace(counter, spec=spec)
        return counter

    def _match(self, query: Query) -> list[_Counter]:
        """Return the counters that a report covers, in name order."""
        window = query.get("window")
        if window not in (None, "none"):
            spec = window_spec(f"@{window}")
            if spec is None:
                raise _Rejected("window must be none, or a width such as 1h, 1d or 1mo")
            window = spec.kind
        if window == "none" and _has_period(query):
            raise _Rejected("plain counters have no periods")
        return [
            counter
            for series, counter in sorted(self._counters.items())
            if series.startswith(series_name(query["prefix"]))
            and window in (None, counter.kind)
            and (counter.spec or not _has_period(query))
        ]

    def _write(
        self, request: Request, action: str, query: Query, amounts: dict[str, int]
    ) -> Response:
        if "at" in query and not any(map(window_spec, amounts)):
            raise _Rejected("at requires a windowed counter, such as NAME@1d")
        starts = {name: self._find(name).start(query.get("at"), self._now()) for name in amounts}
        content = action, [(series_name(name), amounts[name]) for name in amounts]
        key, now = request.key or new_key(), self._now()
        ttl_s = _check_key(request, now)
        replayed = key in self._records and now <= self._records[key].expires_at
        if not replayed:
            for name, amount in amounts.items():
                self._apply(action, self._find(name), starts[name], amount, query)
            increment_id = f"{FAKE_REPLICA}-8000-{next(self._sequences):012x}"
            self._records[key] = _Record(content, increment_id, now + ttl_s)
        record = self._records[key]
        if record.content != content:
            detail = "this idempotency key belongs to a different request"
            raise _Rejected(detail, HTTPStatus.UNPROCESSABLE_ENTITY, "key-reused")
        counts = {name: self._find(name).total([starts[name]]) for name in amounts}
        fields = {"id": record.id, "count": next(iter(counts.values())), "counts": counts}
        return Response(self._node, Outcome.OK, json=fields, replayed=replayed)

    def _apply(
        self, action: str, counter: _Counter, start: int | None, amount: int, query: Query
    ) -> None:
        if action == "delete":
            counter.values.clear()
        elif action == "reset" and amount == 0:
            counter.values.pop(start, None)
        elif action == "reset":
            counter.values[start] = amount
        else:
            counter.check_bounds(start, amount, query, self._now())
            if amount:
                counter.values[start] = counter.total([start]) + amount
        self._counters[counter.series] = counter
        if not counter.values:
            del self._counters[counter.series]


def _check_key(request: Request, now: float) -> float:
    """Return the TTL of a write's key, unless a node would reject the key or the TTL."""
    ttl_s = DEFAULT_KEY_TTL_S if request.key_ttl is None else request.key_ttl
    if not MIN_KEY_TTL_S <= ttl_s <= MAX_KEY_TTL_S:
        raise _Rejected("key_ttl must be from 60 seconds to 40 days")
    if (timed := TIMED_KEY.fullmatch(request.key)) and int(timed[1]) < now - ttl_s:
        raise _Rejected("this idempotency key is older than its TTL", problem="key-too-old")
    return ttl_s


def _read(counter: _Counter, query: Query, now: float) -> Fields:
    """Return the response to GET /count."""
    if counter.spec is None and _has_period(query):
        raise _Rejected("a period requires a windowed counter, such as NAME@1d")
    fields = _sum([counter], query, now)
    return fields | {"count": fields["total"]}


def _list(counters: list[_Counter], query: Query, now: float) -> Fields:
    """Return the response to GET /counts, as a single page."""
    if _has_period(query):
        starts = _select_windows(counters, query, now)
        counts = {each.name: each.total(starts) for each in counters if each.written(starts)}
        incomplete = sum(each.has_expired(starts[0], now) for each in counters)
    else:
        counts = {each.name: each.total([each.start(None, now)]) for each in counters}
        incomplete = 0
    if "order" in query:
        counts = dict(collections.Counter(counts).most_common(query["limit"]))
    return {"counts": counts, "next": None, "incomplete": incomplete}


def _sum(counters: list[_Counter], query: Query, now: float) -> Fields:
    """Return the response to GET /sum."""
    starts = _select_windows(counters, query, now)
    sums = {start: sum(each.total([start]) for each in counters) for start in starts}
    listing = _list(counters, query, now)
    return {
        "total": sum(sums.values()),
        "counters": len(listing["counts"]),
        "windows": [(_format(start), sums[start]) for start in starts if start is not None],
        "incomplete": listing["incomplete"],
    }


def _format_csv(counters: list[_Counter], query: Query, now: float) -> bytes:
    """Return the response to GET /counts?format=csv."""
    starts = _select_windows(counters, query, now) if _has_period(query) else None
    text = io.StringIO()
    writer = csv.writer(text)
    writer.writerow(["name", "start", "count"])
    for counter in counters:
        for start in counter.written(starts or counter.values):
            writer.writerow([escape_formulas(counter.name), _format(start), counter.values[start]])
    return text.getvalue().encode()


def _select_windows(counters: list[_Counter], query: Query, now: float) -> Sequence[int | None]:
    """Return the starts of the windows in a period, by default the current one."""
    kinds = sorted({counter.kind for counter in counters})
    if len(kinds) > 1:
        raise _Rejected(f"several kinds of counter match; choose a window: {', '.join(kinds)}")
    specs = [counter.spec for counter in counters if counter.spec]
    if not specs:
        return [None]
    if len(query.keys() & PERIODS) > 1:
        raise _Rejected("send only one of at, last and from")
    spec = min(specs, key=lambda spec: spec.oldest_start(now))
    first, end = spec.start(now, shift=1 - query.get("last", 1)), spec.start(now, shift=1)
    if "at" in query:
        first = _window_at(spec, query["at"])
        end = spec.start(first, shift=1)
    if "from" in query:
        first = _boundary(spec, query["from"])
    if "to" in query:
        end = _boundary(spec, query["to"])
    if not spec.oldest_start(now) <= first < end:
        oldest = _format(spec.oldest_start(now))
        raise _Rejected(f"a period must start at {oldest} or later, and before it ends")
    starts = (spec.start(first, shift) for shift in range(MAX_WINDOWS))
    return list(itertools.takewhile(lambda start: start < end, starts))


def _has_period(query: Query) -> bool:
    if "to" in query and "from" not in query:
        raise _Rejected("to requires from")
    return not PERIODS.isdisjoint(query)


def _window_at(spec: WindowSpec, text: str) -> int:
    span = _parse_span(text)
    if spec.start(span[0]) != spec.start(span[-1]):
        raise _Rejected(f"{text} spans several windows; read a period with from and to")
    return spec.start(span[0])


def _boundary(spec: WindowSpec, text: str) -> int:
    timestamp = _parse_span(text).start
    if spec.start(timestamp) != timestamp:
        raise _Rejected(f"{text} cuts through a window; use {_format(spec.start(timestamp))}")
    return timestamp


def _parse_span(text: str) -> range:
    try:
        return parse_span(text)
    except ValueError as error:
        raise _Rejected(str(error)) from None


def _format(start: int | None) -> str:
    return "" if start is None else format_timestamp(datetime.fromtimestamp(start, timezone.utc))
