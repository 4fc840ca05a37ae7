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
from functools import partial
from urllib.parse import quote

from counter_client import CounterError, Counters, MayHaveCounted, Meter, NotSafeYet, Refused

DOLLAR = 10**9  # All amounts are integers, in billionths of a dollar.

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
        details = {"time": self.start, "dimensions": {"model": self.model}}
        bill = partial(meter.record, self.id, self.account.team, cost, **details)
        for write in bill, self.prepare_write("refund", cost - self.amount):
            try:
                write()
            except Refused:
                raise
            except CounterError as error:
                log.warning("queueing a write to settle %s at %d: %s", self, cost, error)
                retries.submit(self.repeat, write)

    def prepare_write(self, step: str, amount: int, *, check: bool = False) -> Callable[[], object]:
        """Return a function that adds `amount` to both budgets once, however often it is called."""
        team, key_name = quote(self.account.team, safe=""), quote(self.account.key_name, safe="")
        limits = {
            f"budgets/{team}/keys/{key_name}@1d": self.account.key_per_day,
            f"budgets/{team}/team@1mo": self.account.team_per_month,
        }
        batch = dict.fromkeys(limits, amount)
        if check:
            batch = {name: {"amount": amount, "max": limit} for name, limit in limits.items()}
        options = {"at": self.start, "key": f"{self.id}/{step}", "key_time": time.time()}
        return partial(counters.increment_many, batch, strict=True, durable=True, **options)

    def repeat(self, *writes: Callable[[], object]) -> None:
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
    write = reservation.prepare_write("reserve", max_cost, check=True)
    try:
        write()
    except (MayHaveCounted, NotSafeYet):
        # Refunding a write that never counted would enlarge the budgets, so repeat the write first.
        retries.submit(reservation.repeat, write, reservation.prepare_write("refund", -max_cost))
        raise
    return reservation


def read_to_end(stream: AsyncIterator[str]) -> AsyncIterator[str]:
    """Pass on a stream, but read it in a task of its own, which a disconnect does not cancel."""
    queue = asyncio.Queue()

    async def read() -> None:
        async for chunk in stream:
            queue.put_nowait(chunk)

    async def pass_on() -> AsyncIterator[str]:
        while (chunk := await queue.get()) is not task:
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
