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
from typing import Any
from urllib.parse import unquote

from .client import Counters
from .names import window_spec
from .node import ConnectionOptions, Outcome, Request, Response
from .results import Count, CounterError
from .router import ClusterClock, Router, to_error
from .sessions import new_key

FAKE_URL = "http://fake"
WATCH_INTERVAL_S = 0.01


class FakeCounters(Counters):
    """An in-memory `Counters`. It does not validate names or expire windows.

    Args:
        now: Returns the Unix time, which selects the current window.

    Attributes:
        error: While this is set, every call raises it.
    """

    def __init__(self, now: Callable[[], float] = time.time) -> None:
        super().__init__(FAKE_URL, token="")
        self.error: CounterError | None = None
        self._router = _FakeRouter(now, lambda: self.error)

    def watch(self, name: str = "default") -> Iterator[Count]:
        closed = self._streams.get().closed
        previous = None
        while not closed.wait(WATCH_INTERVAL_S):
            count = self.count(name)
            if count != previous:
                yield count
            previous = count


class _FakeClock(ClusterClock):
    """Follows a test's clock, however it jumps."""

    def __init__(self, now: Callable[[], float]) -> None:
        self.offset = 0.0
        self.monotonic = now

    def sync(self, deadline: float, force: bool = False) -> None:
        pass


class _FakeRouter(Router):
    """Serves requests from a dictionary instead of sending them."""

    def __init__(self, now: Callable[[], float], error: Callable[[], CounterError | None]) -> None:
        super().__init__([FAKE_URL], ConnectionOptions("", None, None, 0), 0, 0, discover=False)
        self.clock = _FakeClock(now)
        self._now = now
        self._error = error
        [self._node] = self.nodes()
        self._lock = threading.Lock()  # guards the dictionaries below
        self._values: dict[tuple[str, int], int] = {}  # by name and window start
        self._records: dict[str, tuple[object, str]] = {}  # (request, increment id) by key

    def call(self, request: Request, deadline: float) -> Response:
        if error := self._error():
            raise error
        action, _, name = unquote(request.path[1:]).partition("/")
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

    def _write(self, request: Request, query: dict[str, Any], amounts: dict[str, int]) -> Response:
        at = float(query.get("at", self._now()))
        content = (request.path, query.get("amount"), query.get("to"), request.body)
        key = request.key or new_key()
        replayed = key in self._records
        if not replayed:
            for name, amount in amounts.items():
                value = self._value(name, at)
                if not query.get("min", -math.inf) <= value + amount <= query.get("max", math.inf):
                    retry_after = max(0, math.ceil(_start(name, at, 1) - self._now()))
                    raise self._reject(request, 409, "out-of-bounds", retry_after, count=value)
                if amount:
                    self._values[name, _start(name, at)] = value + amount
            self._records[key] = (
                content,
                f"00000000-0000-8000-8000-{len(self._records) + 1:012x}",
            )
        original, increment_id = self._records[key]
        if original != content:
            raise self._reject(request, 422, "key-reused")
        counts = {name: self._value(name, at) for name in amounts}
        fields = {"id": increment_id, "count": next(iter(counts.values())), "counts": counts}
        return Response(self._node, Outcome.OK, json=fields, replayed=replayed)

    def _reject(
        self, request: Request, status: int, problem: str, retry_after: int = 0, **fields: Any
    ) -> CounterError:
        fields["type"] = f"/problems/{problem}"
        response = Response(
            self._node, Outcome.REJECTED, problem, status, json=fields, retry_after=retry_after
        )
        return to_error(request, [response])

    def _list(self, query: dict[str, Any]) -> Response:
        names = sorted({name for name, _ in self._values if name.startswith(query["prefix"])})
        if "order" in query:
            names = sorted(names, key=self._value, reverse=True)[: query["limit"]]
        counts = {name: self._value(name) for name in names}
        return Response(self._node, Outcome.OK, json={"counts": counts, "next": None})

    def _read(self, name: str, last: int) -> Response:
        starts = [_start(name, self._now(), shift) for shift in range(1 - last, 1)]
        windows = [
            (time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(start)), self._value(name, start))
            for start in starts
        ]
        fields = {"count": self._value(name), "windows": windows}
        return Response(self._node, Outcome.OK, json=fields)

    def _value(self, name: str, at: float | None = None) -> int:
        return self._values.get((name, _start(name, self._now() if at is None else at)), 0)


def _start(name: str, at: float, shift: int = 0) -> int:
    spec = window_spec(name)
    return spec.start(at, shift) if spec else 0


@contextlib.contextmanager
def run_node(*arguments: str) -> Iterator[str]:
    """Run a real node on a free port, yield its URL, and kill it afterwards.

    Args:
        *arguments: Extra command-line arguments for counter-server.

    Raises:
        RuntimeError: The node exited during startup. The message contains its log.
    """
    command = [sys.executable, "-m", "counter_server", "--port", "0", *arguments]
    with subprocess.Popen(command, stderr=subprocess.PIPE, encoding="utf-8") as process:
        assert process.stderr is not None
        # The node would block on a full pipe if nobody read its log.
        reader = threading.Thread(target=process.stderr.read, name="counter-log", daemon=True)
        try:
            output = ""
            while not (listening := re.search(r"listening: addr=(\S+)", output)):
                line = process.stderr.readline()
                if not line:
                    raise RuntimeError(f"the node failed to start: {output}")
                output += line
            reader.start()
            yield f"http://{listening[1]}"
        finally:
            process.kill()
            if reader.is_alive():
                reader.join()


with contextlib.suppress(ImportError):  # only the fixture needs pytest
    import pytest

    @pytest.fixture
    def counter_node() -> Iterator[str]:
        """The URL of a real node that runs for the duration of the test."""
        with run_node() as url:
            yield url
