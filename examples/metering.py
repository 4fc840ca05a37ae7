"""Meter monthly usage from an RQ job queue whose jobs may run late or twice.

    pip install requests ./client rq
    python counter_server.py --data usage.db &
    redis-server --save '' &
    python examples/metering.py

Set COUNTER_SERVERS and REDIS_URL to use servers other than those on localhost.
"""

import os
from datetime import datetime, timedelta, timezone
from uuid import uuid4

from counter_client import Counters
from redis import Redis
from rq import Queue, Retry, Worker

ONE_DAY_S = 24 * 3600

counters = Counters()


def record_usage(event_id: str, customer: str, model: str, tokens: int, at: datetime) -> None:
    """Add an event's tokens to the customer's usage for the month in which the event happened.

    The event id is the idempotency key, so a redelivery within a day is not counted again. The
    job succeeds only once the usage is on disk.
    """
    name = f"tokens/{customer}/{model}@1mo"
    counters.increment(name, tokens, at=at, key=event_id, key_ttl=ONE_DAY_S, durable=True)


def create_event(*, customer: str, model: str, tokens: int, at: datetime) -> dict[str, object]:
    """Return the arguments of `record_usage` for a new event."""
    event_id = str(uuid4())
    return {"event_id": event_id, "customer": customer, "model": model, "tokens": tokens, "at": at}


def run_jobs(events: list[dict[str, object]]) -> None:
    """Enqueue a job for each event, and run a worker until the queue is empty."""
    redis = Redis.from_url(os.environ.get("REDIS_URL", "redis://localhost"))
    queue = Queue("metering", connection=redis)
    for event in events:
        queue.enqueue("metering.record_usage", kwargs=event, retry=Retry(max=3))

    worker = Worker([queue], connection=redis)
    worker.work(burst=True, logging_level="WARNING")


def print_invoices(month: datetime) -> None:
    """Print each customer's usage in the month that contains the given time."""
    print(f"Invoices for {month:%B %Y}")

    # With `fresh`, the report either includes the usage that every node has counted, or fails.
    for name, tokens in counters.counts("tokens/", at=month, fresh=True):
        _, customer, model = name.removesuffix("@1mo").split("/")
        print(f"{customer}: {tokens:,} tokens of the {model} model")


def main() -> None:
    now = datetime.now(timezone.utc)
    last_month = now.replace(day=1) - timedelta(days=1)

    usage = create_event(customer="acme", model="large", tokens=1200, at=now)
    redelivered_usage = usage
    late_usage = create_event(customer="acme", model="large", tokens=900, at=last_month)
    refund = create_event(customer="acme", model="large", tokens=-200, at=last_month)
    other_usage = create_event(customer="bolt", model="small", tokens=50, at=last_month)
    run_jobs([usage, redelivered_usage, late_usage, refund, other_usage])

    print_invoices(last_month)
    this_month = counters.sum("tokens/acme/")
    print(f"Acme this month so far: {this_month.total:,} tokens")


if __name__ == "__main__":
    main()
