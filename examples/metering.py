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

counters = Counters()


def record_usage(event_id: str, customer: str, model: str, tokens: int, at: datetime) -> None:
    """Add an event's tokens to the customer's usage for the month in which it happened.

    The event id is the idempotency key, so a redelivery within a day is not counted again. The
    job succeeds only once the usage is on disk.
    """
    name = f"tokens/{customer}/{model}@1mo"
    counters.increment(name, tokens, at=at, key=event_id, key_ttl=86_400, durable=True)


def main() -> None:
    now = datetime.now(timezone.utc)
    last_month = now.replace(day=1) - timedelta(days=1)
    usage = (str(uuid4()), "acme", "large", 1200, now)
    late_usage = (str(uuid4()), "acme", "large", 900, last_month)
    refund = (str(uuid4()), "acme", "large", -200, last_month)
    other_usage = (str(uuid4()), "bolt", "small", 50, last_month)

    redis = Redis.from_url(os.environ.get("REDIS_URL", "redis://localhost"))
    queue = Queue("metering", connection=redis)
    for event in (usage, usage, late_usage, refund, other_usage):  # the first is delivered twice
        queue.enqueue("metering.record_usage", *event, retry=Retry(max=3))
    Worker([queue], connection=redis).work(burst=True, logging_level="WARNING")

    print(f"Invoices for {last_month:%B %Y}")
    # `fresh` makes the report include the usage that every node has counted, or fail.
    for name, amount in counters.counts("tokens/", at=last_month, fresh=True):
        _, customer, model = name.partition("@")[0].split("/")
        print(f"{customer}: {amount:,} tokens of the {model} model")
    print(f"Acme this month so far: {counters.sum('tokens/acme/').total:,} tokens")


if __name__ == "__main__":
    main()
