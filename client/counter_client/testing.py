"""Helpers for testing applications that use the client.

`FakeCounters` counts in memory:

    def test_order_is_counted():
        counters = FakeCounters()
        place_order(counters)
        assert counters.count("orders") == 1

`run_node` and the pytest fixture `counter_node` start a real node, which requires the
counter-server package.
"""

import contextlib
import json
import math
import re
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from http import HTTPStatus
from typing import Any
from urllib.parse import unquote

from .client import Counters
from .names import window_spec
from .results import Count, CounterError
from .transport.node import ConnectionOptions, Outcome, Request, Response
from .transport.router import ClusterClock, Router, to_error
from .transport.sessions import new_key

FAKE_URL = "http://fake"
FAKE_REPLICA = "00000000-0000-8000"
WATCH_INTERVAL_S = 0.01
STARTUP_TIMEOUT_S = 60.0


class FakeCounters(Counters):
    """An in-memory `Counters`. It does not validate names or expire windows.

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


class _FakeClock(ClusterClock):
    """A cluster clock that always reports the time of the test's `now` function."""

    def __init__(self, now: Callable[[], float], raise_if_failing: Callable[[], None]) -> None:
        self.offset = 0.0
        self.monotonic = now
        self._raise_if_failing = raise_if_failing

    def sync(self, ends_at: float, force: bool = False) -> None:
        self._raise_if_failing()


class _FakeRouter(Router):
    """Serves requests from a dictionary instead of sending them."""

    def __init__(self, now: Callable[[], float], raise_if_failing: Callable[[], None]) -> None:
        options = ConnectionOptions(token="", ca_file=None, cert=None, connect_timeout=0)
        super().__init__([FAKE_URL], options, timeout=0, connect_deadline=0, discover=False)
        self.clock = _FakeClock(now, raise_if_failing)
        self._now = now
        self._raise_if_failing = raise_if_failing
        [self._node] = self.nodes()
        self._lock = threading.Lock()  # guards the dictionaries below
        # Counter values by (name, window start).
        self._values: dict[tuple[str, int], int] = {}
        # The content of each request and its increment id, by idempotency key.
        self._records: dict[str, tuple[object, str]] = {}

    def call(self, request: Request, ends_at: float) -> Response:
        self._raise_if_failing()
        action, _, name = unquote(request.path.removeprefix("/")).partition("/")
        query = {key: value for key, value in request.query.items() if value is not None}
        with self._lock:
            match action:
                case "counts":
                    return self._list(query)
                case "count":
                    return self._read(name, query.get("last", 1))
                case "increment":
                    return self._write(request, query, {name: query["amount"]})
                case "increments":
                    return self._write(request, query, json.loads(request.body or b""))
                case "reset":
                    return self._write(request, query, {name: query["to"] - self._value(name)})
        raise NotImplementedError(f"FakeCounters does not support {request.path}")

    def probe(self, url: str, request: Request) -> Response:
        self._raise_if_failing()
        raise NotImplementedError("FakeCounters has no nodes to inspect")

    def _write(self, request: Request, query: dict[str, Any], amounts: dict[str, int]) -> Response:
        at = float(query.get("at", self._now()))
        content = (request.path, query.get("amount"), query.get("to"), request.body)
        key = request.key or new_key()
        replayed = key in self._records
        minimum = query.get("min", -math.inf)
        maximum = query.get("max", math.inf)
        if not replayed:
            for name, amount in amounts.items():
                value = self._value(name, at)
                if not minimum <= value + amount <= maximum:
                    window_end = _window_start(name, at, shift=1)
                    retry_after = max(0, math.ceil(window_end - self._now()))
                    raise self._reject(
                        request, HTTPStatus.CONFLICT, "out-of-bounds", retry_after, count=value
                    )
                if amount:
                    self._values[name, _window_start(name, at)] = value + amount
            sequence = len(self._records) + 1
            self._records[key] = (content, f"{FAKE_REPLICA}-8000-{sequence:012x}")
        original, increment_id = self._records[key]
        if original != content:
            raise self._reject(request, HTTPStatus.UNPROCESSABLE_ENTITY, "key-reused")
        counts = {name: self._value(name, at) for name in amounts}
        fields = {"id": increment_id, "count": next(iter(counts.values())), "counts": counts}
        return Response(self._node, Outcome.OK, json=fields, replayed=replayed)

    def _reject(
        self, request: Request, status: int, problem: str, retry_after: int = 0, **fields: Any
    ) -> CounterError:
        fields["type"] = f"/problems/{problem}"
        response = Response(
            self._node,
            Outcome.REJECTED,
            detail=problem,
            status=int(status),
            json=fields,
            retry_after=retry_after,
        )
        return to_error(request, [response])

    def _list(self, query: dict[str, Any]) -> Response:
        names = sorted({name for name, _ in self._values if name.startswith(query["prefix"])})
        if "order" in query:
            names = sorted(names, key=self._value, reverse=True)[: query["limit"]]
        counts = {name: self._value(name) for name in names}
        return Response(self._node, Outcome.OK, json={"counts": counts, "next": None})

    def _read(self, name: str, last: int) -> Response:
        starts = [_window_start(name, self._now(), shift) for shift in range(1 - last, 1)]
        windows = [
            (time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(start)), self._value(name, start))
            for start in starts
        ]
        fields = {"count": self._value(name), "windows": windows}
        return Response(self._node, Outcome.OK, json=fields)

    def _value(self, name: str, at: float | None = None) -> int:
        at = self._now() if at is None else at
        return self._values.get((name, _window_start(name, at)), 0)


def _window_start(name: str, at: float, shift: int = 0) -> int:
    """Return the start of the window `shift` windows after `at`, or 0 for a plain counter."""
    spec = window_spec(name)
    return spec.start(at, shift) if spec else 0


@contextlib.contextmanager
def run_node(*arguments: str) -> Iterator[str]:
    """Run a real node on a free port, yield its URL, and kill it afterwards.

    Args:
        *arguments: Extra command-line arguments for counter-server.

    Raises:
        RuntimeError: The node exited, or was not listening within a minute. The message
            contains its log.
    """
    command = [sys.executable, "-m", "counter_server", "--port", "0", *arguments]
    with subprocess.Popen(command, stderr=subprocess.PIPE, encoding="utf-8") as process:
        assert process.stderr is not None
        # The node would block on a full pipe if nobody read its log.
        reader = threading.Thread(target=process.stderr.read, name="counter-log", daemon=True)
        try:
            address = _wait_for_address(process)
            reader.start()
            yield f"http://{address}"
        finally:
            process.kill()
            if reader.is_alive():
                reader.join()


def _wait_for_address(process: subprocess.Popen[str]) -> str:
    """Read a starting node's log until it reports the address that it listens on."""
    assert process.stderr is not None
    # Reading a pipe cannot time out, but killing the node closes the pipe.
    watchdog = threading.Timer(STARTUP_TIMEOUT_S, process.kill)
    watchdog.name = "counter-startup"
    watchdog.start()
    output = ""
    try:
        for line in process.stderr:
            if listening := re.search(r"listening: addr=(\S+)", line):
                return listening[1]
            output += line
    finally:
        watchdog.cancel()
        watchdog.join()
    raise RuntimeError(f"the node failed to start within {STARTUP_TIMEOUT_S:g} s: {output}")


with contextlib.suppress(ImportError):  # only the fixture needs pytest
    import pytest

    @pytest.fixture
    def counter_node() -> Iterator[str]:
        """The URL of a real node that runs for the duration of the test."""
        with run_node() as url:
            yield url
