"""`AsyncCounters` and `AsyncMeter`, which run the blocking classes in threads for asyncio.

Unlike `asyncio.to_thread`, they finish a write whose caller is cancelled, leave asyncio's own
threads free for DNS lookups, and do not let calls pile up during an outage.
"""

import asyncio
import contextlib
import contextvars
import functools
import itertools
import logging
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, Concatenate, ParamSpec, TypeVar
from uuid import UUID

from .arguments import require_type
from .client import PAGE_SIZE, STRICT_KEY_TTL_S, Counters
from .errors import Refused, Unreachable
from .keys import generate_key
from .meter import Meter
from .process import ProcessLocal

log = logging.getLogger("counter_client")

THREADS_PER_LANE = 8
MIN_WAIT_S = 2.0  # With a short deadline, a brief pause would otherwise expire a whole burst.
MAX_WAIT_S = 60.0  # How long a call may wait for a thread even though the nodes are answering.
WATCH_INTERVAL_S = 0.5

P = ParamSpec("P")
T = TypeVar("T")
Method = Callable[Concatenate[Any, P], T]  # Takes `self` and the parameters P, and returns T.


class _Lane:
    """A queue of similar calls, and the threads that run them.

    A long queue may mean a burst, which should succeed, or an outage, which should fail soon. So a
    waiting call expires only if the nodes have answered none of the calls ahead of it for a whole
    deadline. The threads check that, because the caller and its event loop may be gone.
    """

    def __init__(self) -> None:
        self.threads = ThreadPoolExecutor(THREADS_PER_LANE, thread_name_prefix="counter-client")
        self._answered_at = time.monotonic()

    def run(self, call: Callable[[], T], queued_at: float, deadline: float, key: str | None) -> T:
        now = time.monotonic()
        silence = now - max(queued_at, self._answered_at)
        if silence > max(deadline, MIN_WAIT_S) or now - queued_at > MAX_WAIT_S:
            error = Unreachable("not sent, because earlier calls have waited too long for a node")
            # A retry with `key=error.key` must stay safe.
            error.key = key or str(generate_key(STRICT_KEY_TTL_S))
            raise error

        try:
            result = call()
        except Refused:
            self._answered_at = time.monotonic()
            raise
        self._answered_at = time.monotonic()
        return result


class _Runner:
    """The lanes and the unfinished writes of one client in one process."""

    def __init__(self, counters: Counters) -> None:
        self._counters = counters
        self._lanes: dict[object, _Lane] = {}
        self.unfinished_writes: set[Future[Any]] = set()

    def submit(self, method: object, call: Callable[[], T], options: dict[str, Any]) -> Future[T]:
        # While one node hangs, so may strict writes or fresh reads. They must not hold up the rest.
        kind = (method, *filter(options.get, ["strict", "acks", "fresh", "after"]))
        lane = self._lanes.get(kind) or self._lanes.setdefault(kind, _Lane())
        deadline = options.get("deadline") or self._counters.deadline
        call = functools.partial(contextvars.copy_context().run, call)
        return lane.threads.submit(lane.run, call, time.monotonic(), deadline, options.get("key"))


async def _wait_for(future: Future[Any]) -> None:
    """Wait until a future is done. Unlike `asyncio.wrap_future`, this never cancels it."""
    loop, is_done = asyncio.get_running_loop(), asyncio.Event()

    def wake(_: object) -> None:
        with contextlib.suppress(RuntimeError):  # The loop may have been closed.
            loop.call_soon_threadsafe(is_done.set)

    future.add_done_callback(wake)
    await is_done.wait()


# These functions make the async twin of a blocking method, with its signature and its docstring.


def _write(method: Method[P, T]) -> Method[P, Coroutine[Any, Any, T]]:
    async def twin(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        def log_failure(_: object) -> None:
            if error := future.exception():
                # Log only a name or an id, because a member may be personal data.
                subject = args[0] if args and isinstance(args[0], str | int | UUID) else "..."
                log.error("the cancelled call %s(%s) failed: %r", method.__name__, subject, error)

        # Nothing is awaited before the write is queued, so a cancellation cannot come first.
        runner: _Runner = self._runner.get()
        future = runner.submit(method, lambda: method(self.blocking, *args, **kwargs), kwargs)
        runner.unfinished_writes.add(future)
        future.add_done_callback(runner.unfinished_writes.remove)
        try:
            await _wait_for(future)
        except asyncio.CancelledError:
            future.add_done_callback(log_failure)
            raise
        return future.result()

    return functools.wraps(method)(twin)


def _read(method: Method[P, T]) -> Method[P, Coroutine[Any, Any, T]]:
    async def twin(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        runner: _Runner = self._runner.get()
        future = runner.submit(method, lambda: method(self.blocking, *args, **kwargs), kwargs)
        return await asyncio.wrap_future(future)

    return functools.wraps(method)(twin)


def _iterate(method: Method[P, Iterable[T]], batch_size: int) -> Method[P, AsyncIterator[T]]:
    async def twin(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> AsyncIterator[T]:
        def read_batches() -> Iterator[list[T]]:
            items = iter(method(self.blocking, *args, **kwargs))
            while True:
                yield list(itertools.islice(items, batch_size))

        take = read_batches().__next__
        while batch := await asyncio.wrap_future(self._runner.get().submit(method, take, kwargs)):
            for item in batch:
                yield item

    return functools.wraps(method)(twin)


def _like(method: Method[P, T]) -> Callable[[Any], Method[P, T]]:
    """Like `functools.wraps`, but type checkers see the parameters too."""
    return functools.wraps(method)


def _like_with_async_client(
    method: Callable[Concatenate[Any, Counters, P], T],
) -> Callable[[Any], Callable[Concatenate[Any, "AsyncCounters", P], T]]:
    return functools.wraps(method)


class AsyncCounters:
    """`Counters` for asyncio, with the same arguments. Share one among event loops and forks.

    Use `async for` with the methods that return iterators, and await the others, except `buffer`.
    Cancelling drops a read, but a write is still carried out, and is logged if it fails.

    Attributes:
        blocking: The `Counters` that does the work.
    """

    @_like(Counters.__init__)
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self.blocking: Counters = Counters(*args, **kwargs)
        self.servers: list[str] = self.blocking.servers
        self._runner = ProcessLocal(functools.partial(_Runner, self.blocking))

    increment = _write(Counters.increment)
    add_member = _write(Counters.add_member)
    increment_many = _write(Counters.increment_many)
    reset = _write(Counters.reset)
    delete = _write(Counters.delete)
    write_rows = _write(Counters.write_rows)
    forget = _write(Counters.forget)

    count = _read(Counters.count)
    windows = _read(Counters.windows)
    current_window = _read(Counters.current_window)
    count_many = _read(Counters.count_many)
    top = _read(Counters.top)
    sum = _read(Counters.sum)
    export = _read(Counters.export)
    ping = _read(Counters.ping)
    now = _read(Counters.now)
    node_for = _read(Counters.node_for)
    peers = _read(Counters.peers)
    may_read = _read(Counters.may_read)

    counts = _iterate(Counters.counts, PAGE_SIZE)
    rows = _iterate(Counters.rows, PAGE_SIZE)
    export_in_pieces = _iterate(Counters.export_in_pieces, batch_size=1)

    @_like(Counters.buffer)
    def buffer(self, **options: Any) -> Any:
        return self.blocking.buffer(**options)

    async def watch(self, name: str = "default") -> AsyncIterator[int]:
        """Yield a counter's value now and whenever it has changed, checking twice a second."""
        # This polls, because nothing could stop a thread that waits in `Counters.watch`.
        previous = None
        while True:
            with contextlib.suppress(Unreachable):
                if (count := await self.count(name)) != previous:
                    previous = count
                    yield count
            await asyncio.sleep(WATCH_INTERVAL_S)

    async def aclose(self) -> None:
        """Wait for unfinished writes, including those of meters. The client remains usable."""
        for future in self._runner.get().unfinished_writes.copy():
            await _wait_for(future)
        self.blocking.close()

    async def __aenter__(self) -> "AsyncCounters":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()


class AsyncMeter:
    """`Meter` for asyncio. It takes the same arguments, but `counters` is an `AsyncCounters`."""

    @_like_with_async_client(Meter.__init__)
    def __init__(self, counters: AsyncCounters, *args: Any, **kwargs: Any) -> None:
        require_type("counters", counters, AsyncCounters)
        self.blocking: Meter = Meter(counters.blocking, *args, **kwargs)
        self._runner = counters._runner

    record = _write(Meter.record)
    add_credit = _write(Meter.add_credit)
    spend_credit = _write(Meter.spend_credit)
    erase_customer = _write(Meter.erase_customer)

    usage = _read(Meter.usage)
    late_usage = _read(Meter.late_usage)
    active_users = _read(Meter.active_users)
    balance = _read(Meter.balance)
