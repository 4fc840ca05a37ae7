"""Jobs that change counters. `counter` starts a process for each call, so it makes fewer calls."""

from counter_client.limits import CounterStorage
from limits import RateLimitItemPerDay
from limits.strategies import FixedWindowRateLimiter, SlidingWindowCounterRateLimiter

from . import data
from .interfaces import Client
from .trial import Trial, check, everywhere, job

BATCH_SIZE = 100
HITS_ALLOWED = 20


@job(everywhere(200, command=1), "calls")
def increments(trial: Trial) -> None:
    """Single increments. Only the client and the command add an idempotency key."""
    caller = trial.start()
    traffic = data.traffic(trial.size)
    trial.measure_each(caller.increment, traffic)
    check(trial.http().counts("views/"), data.totals(traffic))


@job(everywhere(30, command=1), "calls")
def strict_increments(trial: Trial) -> None:
    """Strict, durable increments with a limit and a key, at one node of three."""
    caller = trial.start(nodes=3, data_files=True)
    traffic = data.traffic(trial.size)

    def increment(number: int, entry: tuple[str, int]) -> None:
        caller.increment(*entry, key=f"order-{number}", max=10**9, strict=True, durable=True)

    trial.measure_each(increment, list(enumerate(traffic)))
    check(trial.http(node=2).counts("views/", fresh=True), data.totals(traffic))


@job(everywhere(30, command=1), "batches")
def batches(trial: Trial) -> None:
    """Batches that each sum up 100 increments."""
    caller = trial.start()
    traffic = data.traffic(trial.size * BATCH_SIZE)
    trial.measure_each(caller.batch, [(data.totals(x),) for x in data.chunks(traffic, BATCH_SIZE)])
    check(trial.http().counts("views/"), data.totals(traffic))


@job(everywhere(30, command=1), "batches")
def unique_members(trial: Trial) -> None:
    """Batches that each add 100 visitors, many of them returning, to a unique counter."""
    caller = trial.start()
    name = "visitors@1d:unique"
    count = trial.size * BATCH_SIZE
    visits = data.popular(data.slugs(count, "visitors"), count)
    trial.measure_each(caller.batch, [({name: x},) for x in data.chunks(visits, BATCH_SIZE)])
    check(trial.http().count(name), len(set(visits)))  # Up to 10,000 members, the count is exact.


@job(everywhere(100, command=1), "calls")
def resets(trial: Trial) -> None:
    """Resets of existing counters, most often of the popular ones."""
    caller = trial.start()
    rows, new_values = data.one_day(trial.size), data.traffic(trial.size)
    trial.http().load(rows)
    trial.measure_each(caller.reset, new_values)
    check(trial.http().counts("views/"), data.recent_totals(rows, 1) | dict(new_values))


@job(everywhere(100, command=1), "calls")
def deletions(trial: Trial) -> None:
    """Deletions of every second counter, one at a time."""
    caller = trial.start()
    rows = data.one_day(2 * trial.size)
    trial.http().load(rows)
    trial.measure_each(caller.delete, [(name,) for name, _, _ in rows[::2]])
    check(trial.http().counts("views/"), data.recent_totals(rows[1::2], 1))


@job({Client: 10_000}, "calls")
def buffer(trial: Trial) -> None:
    """Additions to a buffer, and its flush."""
    views = trial.start().counters.buffer()
    traffic = data.traffic(trial.size)

    def add_all() -> None:
        for name, amount in traffic:
            views.add(name, amount)
        views.close(60)

    trial.measure(add_all)
    check(trial.http().counts("views/"), data.totals(traffic))


@job({Client: 150}, "hits")
def limiter_fixed(trial: Trial) -> None:
    """A rate limit with a fixed window, which the busiest users exceed."""
    hit_limit(trial, FixedWindowRateLimiter)


@job({Client: 150}, "hits")
def limiter_sliding(trial: Trial) -> None:
    """The same limit with a sliding window."""
    hit_limit(trial, SlidingWindowCounterRateLimiter)


def hit_limit(trial: Trial, strategy: type) -> None:
    url = trial.start().node.url.replace("http://", "counter://")
    limiter, limit = strategy(CounterStorage(url)), RateLimitItemPerDay(HITS_ALLOWED)
    users = data.popular(data.slugs(trial.size, "users"), trial.size)
    admitted = trial.measure_each(limiter.hit, [(limit, user) for user in users])
    hits = data.totals((user, 1) for user in users)
    expected = {user: min(count, HITS_ALLOWED) for user, count in hits.items()}
    check(data.totals(zip(users, admitted, strict=True)), expected)
