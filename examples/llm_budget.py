"""Caps and bills calls to a language model. Copy this file, and see docs/guides/llm-budgets.md.

Before a call, reserve() the most that it can cost. Afterwards, settle() the reservation. In async
code, use reserve_async() and settle_async().
"""

import asyncio
import logging
import time
import uuid
from collections.abc import AsyncIterator, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from urllib.parse import quote

from counter_client import (
    MAX_NAME_BYTES,
    Bounded,
    CounterError,
    Counters,
    Meter,
    NotCounted,
    OutOfBounds,
    Unreachable,
    WriteOptions,
    escape_segment,
)
from counter_client.meter import is_invalid_event

DOLLAR = 10**9  # All amounts are integers, in billionths of a dollar.
METER_NAME = "llm-cost"
MAX_WAIT_S = 5  # How long an async caller waits for a free thread, or for a settlement.
STRICT_DEADLINE_S = 7  # With MAX_WAIT_S, this makes a reservation fail within about 12 seconds.

Write = Callable[[], object]  # A write counts once, however often it is called.

log = logging.getLogger(__name__)
counters = Counters(fail_fast=True)  # COUNTER_SERVERS lists the nodes.
meter = Meter(counters, METER_NAME, dimensions=["model"])
# An outage would fill the pool of asyncio.to_thread(), which asyncio also needs for DNS lookups.
threads = ThreadPoolExecutor(16, thread_name_prefix="llm-budget")
retries = ThreadPoolExecutor(4, thread_name_prefix="llm-budget-retry")
# A full node may refuse a new team's bills for hours, which must not hold up the others' refunds.
bill_retries = ThreadPoolExecutor(4, thread_name_prefix="llm-budget-bill")
unfinished: set[object] = set()  # The tasks and futures that lifespan() waits for.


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
        """Bill `cost`, and refund the rest. If the nodes fail, finish that in the background."""
        check_amount(cost)
        bill, refund = self.prepare_bill(cost), self.prepare_refund(self.amount - cost)
        for write, pool in (bill, bill_retries), (refund, retries):
            try:
                write()
            except CounterError as error:
                if is_invalid_event(error):
                    log.error("cannot settle %s at %d: %s", self, cost, error)
                    raise
                log.warning("queueing a write to settle %s at %d: %s", self, cost, error)
                submit(pool, self.repeat, write)

    async def settle_async(self, cost: int) -> None:
        """Like settle(), but finish in the background after MAX_WAIT_S, or if cancelled."""
        settlement = asyncio.wrap_future(submit(threads, self.settle, cost))
        with suppress(asyncio.TimeoutError):
            await asyncio.wait_for(asyncio.shield(settlement), MAX_WAIT_S)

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
        options = WriteOptions(
            key=key, key_time=time.time(), strict=True, durable=True, deadline=STRICT_DEADLINE_S
        )
        return lambda: counters.increment_many(batch, at=self.start, **options)

    def repeat(self, *writes: Write) -> None:
        """Repeat each write until it has counted, but stop at one that never can."""
        for write in writes:
            while True:
                try:
                    write()
                    break
                except CounterError as error:
                    if isinstance(error, OutOfBounds) or is_invalid_event(error):
                        log.warning("the nodes have refused a write for %s: %s", self, error)
                        return
                    log.warning("repeating a write for %s: %s", self, error)
                    time.sleep(1)


def reserve(account: Account, model: str, max_cost: int) -> Reservation:
    """Reserve `max_cost` in both of an account's budgets.

    Raises:
        OutOfBounds: The cost does not fit into a budget.
        CounterError: The nodes have not confirmed the reservation, so do not make the call.
        ValueError: The cost, the team or the model could not be billed.
    """
    check_amount(max_cost)
    check_names(account.team, model)
    start = datetime.fromtimestamp(time.time(), UTC)
    reservation = Reservation(account, model, max_cost, start, uuid.uuid4())
    batch = {name: Bounded(amount=max_cost, max=limit) for name, limit in account.budgets().items()}
    write = reservation.prepare_strict_write("reserve", batch)
    try:
        write()
    except NotCounted:
        raise
    except CounterError:
        # Refunding a write that never counted would enlarge the budgets, so repeat the write first.
        submit(retries, reservation.repeat, write, reservation.prepare_refund(max_cost))
        raise
    return reservation


async def reserve_async(account: Account, model: str, max_cost: int) -> Reservation:
    """Like reserve(). If the caller is cancelled meanwhile, the reservation is refunded."""
    attempt = submit(threads, reserve, account, model, max_cost)

    def refund() -> None:
        if attempt.exception() is None:  # This waits for the attempt to end.
            attempt.result().settle(0)

    result = asyncio.wrap_future(attempt)
    try:
        await asyncio.wait([result], timeout=MAX_WAIT_S)
        if attempt.cancel():  # Only an attempt that has not started can be cancelled.
            raise Unreachable("too many calls are waiting for the nodes")
        return await result
    except asyncio.CancelledError:
        if not attempt.cancel():
            submit(retries, refund)
        raise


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
    unfinished.add(task)
    task.add_done_callback(unfinished.remove)
    task.add_done_callback(asyncio.Task.result)  # asyncio logs any error, even after a disconnect.
    task.add_done_callback(queue.put_nowait)  # The finished task marks the end of the queue.
    return pass_on()


@asynccontextmanager
async def lifespan(_app: object) -> AsyncIterator[None]:
    """Make an ASGI application finish its streams and writes before it exits."""
    yield
    while unfinished:
        await asyncio.sleep(0.1)


def submit[T](
    pool: ThreadPoolExecutor, function: Callable[..., T], *arguments: object
) -> Future[T]:
    """Call a function in a thread, and make lifespan() wait for it."""
    future = pool.submit(function, *arguments)
    unfinished.add(future)
    future.add_done_callback(unfinished.remove)
    return future


def check_amount(amount: int) -> None:
    """Reject a negative amount, which would enlarge the budgets, and any float or Decimal."""
    if not isinstance(amount, int) or amount < 0:
        raise ValueError(f"a cost must be an int, and at least 0, not {amount!r}")


def check_names(team: str, model: str) -> None:
    """Reject a team or a model that the meter would refuse only after the provider was paid."""
    if not isinstance(team, str) or not isinstance(model, str) or not team:
        raise ValueError(f"team must be a non-empty str, and model a str, not {team!r}, {model!r}")

    team, model = escape_segment(team), escape_segment(model)
    for name in f"{METER_NAME}/{team}/{model}", f"meters/{team}/{METER_NAME}":
        if len(name.encode()) > MAX_NAME_BYTES:
            raise ValueError(f"the team or the model is too long for the counter name {name}")
