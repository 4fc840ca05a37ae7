"""Caps and bills calls to a language model. Copy this file, and see docs/guides/llm-budgets.md.

Before a call, reserve() the most that it can cost. Afterwards, settle() the reservation.
"""

import asyncio
import logging
import time
import uuid
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import datetime, timezone
from urllib.parse import quote

from counter_client import CounterError, Counters, Meter, NotCounted, Refused
from counter_client.values import Bounded, WriteOptions

DOLLAR = 10**9  # All amounts are integers, in billionths of a dollar.

Write = Callable[[], object]  # A write counts once, however often it is called.

log = logging.getLogger(__name__)
counters = Counters(fail_fast=True)  # COUNTER_SERVERS lists the nodes.
meter = Meter(counters, "llm-cost", dimensions=["model"])
retries = ThreadPoolExecutor(4, thread_name_prefix="llm-budget")
open_streams: set[asyncio.Task[None]] = set()


@dataclass(frozen=True)
class Account:
    """An API key's name (not its secret) and daily budget, and its team's monthly budget."""

    team: str
    key_name: str
    key_per_day: int
    team_per_month: int

    def budgets(self) -> dict[str, int]:
        """Return each budget by the name of its counter."""
        team = quote(self.team, safe="")
        key_name = quote(self.key_name, safe="")
        return {
            f"budgets/{team}/keys/{key_name}@1d": self.key_per_day,
            f"budgets/{team}/team@1mo": self.team_per_month,
        }


@dataclass(frozen=True)
class Reservation:
    """An amount that is held in both budgets of an account, for one call."""

    account: Account
    model: str
    amount: int
    start: datetime
    id: uuid.UUID

    def settle(self, cost: int) -> None:
        """Bill `cost`, and refund the rest. During an outage, finish that in the background."""
        for write in self.prepare_bill(cost), self.prepare_refund(self.amount - cost):
            try:
                write()
            except Refused:
                raise
            except CounterError as error:
                log.warning("queueing a write to settle %s at %d: %s", self, cost, error)
                retries.submit(self.repeat, write)

    def prepare_bill(self, cost: int) -> Write:
        return lambda: meter.record(
            self.id, self.account.team, cost, time=self.start, dimensions={"model": self.model}
        )

    def prepare_refund(self, amount: int) -> Write:
        batch = {name: Bounded(amount=-amount) for name in self.account.budgets()}
        return self.prepare_strict_write("refund", batch)

    def prepare_strict_write(self, step: str, batch: dict[str, Bounded]) -> Write:
        key = f"{self.id}/{step}"
        # With `key_time`, the nodes refuse a retry that comes after they have forgotten the key.
        options = WriteOptions(key=key, key_time=time.time(), strict=True, durable=True)
        return lambda: counters.increment_many(batch, at=self.start, **options)

    def repeat(self, *writes: Write) -> None:
        """Repeat each write until it has counted, but stop if the nodes refuse one."""
        for write in writes:
            while True:
                try:
                    write()
                    break
                except Refused as error:
                    log.warning("the nodes have refused a write for %s: %s", self, error)
                    return
                except CounterError as error:
                    log.warning("repeating a write for %s: %s", self, error)
                    time.sleep(1)


def reserve(account: Account, model: str, max_cost: int) -> Reservation:
    """Reserve `max_cost`. Raises OutOfBounds if it does not fit, or else any CounterError."""
    start = datetime.fromtimestamp(time.time(), timezone.utc)
    reservation = Reservation(account, model, max_cost, start, uuid.uuid4())
    batch = {name: Bounded(amount=max_cost, max=limit) for name, limit in account.budgets().items()}
    write = reservation.prepare_strict_write("reserve", batch)
    try:
        write()
    except NotCounted:
        raise
    except CounterError:
        # Refunding a write that never counted would enlarge the budgets, so repeat the write first.
        retries.submit(reservation.repeat, write, reservation.prepare_refund(max_cost))
        raise
    return reservation


def read_to_end(stream: AsyncIterator[str]) -> AsyncIterator[str]:
    """Pass on a stream, but read it in a task of its own, which a disconnect does not cancel."""
    queue: asyncio.Queue[str | asyncio.Task[None]] = asyncio.Queue()

    async def read() -> None:
        async for chunk in stream:
            queue.put_nowait(chunk)

    async def pass_on() -> AsyncIterator[str]:
        while not isinstance(chunk := await queue.get(), asyncio.Task):
            yield chunk
        task.result()  # This raises the stream's error, if it has failed.

    task = asyncio.create_task(read())
    open_streams.add(task)
    task.add_done_callback(open_streams.remove)
    task.add_done_callback(asyncio.Task.result)  # asyncio logs any error, even after a disconnect.
    task.add_done_callback(queue.put_nowait)  # The finished task marks the end of the queue.
    return pass_on()


@asynccontextmanager
async def lifespan(_app: object) -> AsyncIterator[None]:
    """Make an ASGI application finish its streams and retries before it exits."""
    yield
    await asyncio.gather(*open_streams, return_exceptions=True)
    await asyncio.to_thread(retries.shutdown)
