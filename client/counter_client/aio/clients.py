"""`AsyncCounters` and `AsyncMeter`, the client for asyncio.

    async with AsyncCounters("http://box1:8080,http://box2:8080") as counters:
        await counters.increment("orders")

A call runs the method of the same name in `Counters` or `Meter` on a background thread, and so
has the same arguments, results and errors. offload.py has the threads, and explains why they are
not those of `asyncio.to_thread`.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterable, Sequence
from datetime import timedelta
from functools import partial
from typing import Self

from ..arguments import require_type
from ..buffer import Buffer
from ..client import Counters
from ..errors import Unreachable
from ..meter import Meter
from ..process import ProcessLocal
from ..redaction import hides_token
from .offload import Dispatcher, Workload, async_iterator, async_read, async_write

WATCH_INTERVAL_S = 0.5
UNWIND_ITERATIONS = 100  # A cancellation takes a few iterations of the loop for each nested task.


class AsyncCounters:
    """`Counters` for asyncio, with the same arguments. Share one among event loops and forks.

    Use `async for` with the methods that return iterators, and await the others, except `buffer`.
    A write goes on even if its caller is cancelled, and any error is then logged. So before the
    process exits, await `aclose` or leave an `async with` block.

    A client and its meters use at most 32 threads, plus one for each buffer. A call's `deadline`
    starts once it has a thread. If it has waited too long for one, as during an outage, the call is
    not sent, and raises `Unreachable`. If Python cannot start a thread, or if the main thread has
    returned, the call is not sent either, and raises RuntimeError.

    Attributes:
        blocking: The `Counters` that does the work, which synchronous code may use too.
    """

    @hides_token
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
        self.blocking = Counters(
            servers,
            token=token,
            ca_file=ca_file,
            cert=cert,
            timeout=timeout,
            deadline=deadline,
            retry_window=retry_window,
            fail_fast=fail_fast,
        )
        self._dispatcher = ProcessLocal(partial(Dispatcher, self.blocking))

    increment = async_write(Counters.increment)
    add_member = async_write(Counters.add_member)
    increment_many = async_write(Counters.increment_many)
    reset = async_write(Counters.reset)
    delete = async_write(Counters.delete)
    write_rows = async_write(Counters.write_rows)

    count = async_read(Counters.count)
    windows = async_read(Counters.windows)
    current_window = async_read(Counters.current_window)
    count_many = async_read(Counters.count_many)

    top = async_read(Counters.top, Workload.SLOW_READ)
    sum = async_read(Counters.sum, Workload.SLOW_READ)
    export = async_read(Counters.export, Workload.SLOW_READ)
    counts = async_iterator(Counters.counts)
    rows = async_iterator(Counters.rows)
    export_in_pieces = async_iterator(Counters.export_in_pieces, batch_size=1)

    ping = async_read(Counters.ping)
    now = async_read(Counters.now)
    today = async_read(Counters.today)
    peers = async_read(Counters.peers, Workload.SLOW_READ)
    may_read = async_read(Counters.may_read)
    forget = async_write(Counters.forget)

    @property
    def servers(self) -> list[str]:
        """The URLs of the nodes that this client was given."""
        return self.blocking.servers

    def buffer(self, *, interval: float = 1.0, capacity: int = 100_000, acks: int = 1) -> Buffer:
        """Return a buffer, as `Counters.buffer` does. Its `flush` and `close` block the loop."""
        return self.blocking.buffer(interval=interval, capacity=capacity, acks=acks)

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
        """Wait for the unfinished writes of this client and its meters, and close idle connections.

        This does not flush buffers. The client remains usable.
        """
        # At shutdown, uvicorn may cancel requests without awaiting them. Let their tasks run first,
        # so that they reach the writes in their `finally` blocks.
        for _ in range(UNWIND_ITERATIONS):
            await asyncio.sleep(0)
        await self._dispatcher.get().wait_for_writes()
        self.blocking.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()


class AsyncMeter:
    """`Meter` for asyncio. It takes the same arguments, but `counters` is an `AsyncCounters`.

    The meter uses that client's threads, and treats cancellation in the same way.

    Attributes:
        blocking: The `Meter` that does the work, which synchronous code may use too.
    """

    def __init__(
        self,
        counters: AsyncCounters,
        name: str,
        *,
        dimensions: Sequence[str] = (),
        period: str = "1mo",
        max_age: timedelta = timedelta(days=4),
        acks: int | None = None,
        durable: bool = True,
    ) -> None:
        require_type("counters", counters, AsyncCounters)
        self.blocking = Meter(
            counters.blocking,
            name,
            dimensions=dimensions,
            period=period,
            max_age=max_age,
            acks=acks,
            durable=durable,
        )
        self._dispatcher = counters._dispatcher

    record = async_write(Meter.record, Workload.CONFIRMED_WRITE)
    record_many = async_write(Meter.record_many, Workload.CONFIRMED_WRITE)
    add_credit = async_write(Meter.add_credit, Workload.CONFIRMED_WRITE)
    spend_credit = async_write(Meter.spend_credit, Workload.STRICT_WRITE)
    erase_customer = async_write(Meter.erase_customer, Workload.SLOW_READ)  # It makes fresh reads.

    usage = async_read(Meter.usage, Workload.SLOW_READ)
    late_usage = async_read(Meter.late_usage, Workload.SLOW_READ)
    active_users = async_read(Meter.active_users, Workload.SLOW_READ)
    balance = async_read(Meter.balance)
