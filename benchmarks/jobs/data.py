"""Test data that is the same in every run, and as uneven as real data.

A few names get most of the traffic, and most names get very little. Names differ in length and
depth, and some are not ASCII. Amounts have a long tail.
"""

import random
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime, timedelta

from counter_client import Row

NOW = datetime.now(UTC)
DAYS = [str(NOW.date() - timedelta(age)) for age in range(400)]  # today comes first
TODAY = DAYS[0]
SECTIONS = ["blog", "docs/guides", "shop", "blog/tags", "talks/2026/slides", "über-uns", "日本語"]
WORDS = "how to a fast guide release notes python install cluster monitoring café faq v2".split()


def popular[T](items: Sequence[T], count: int) -> list[T]:
    """Draw `count` items by Zipf's law: the nth item is drawn 1/n times as often as the first."""
    weights = [1 / rank for rank in range(1, len(items) + 1)]
    return random.Random(count).choices(items, weights, k=count)


def amounts(count: int) -> list[int]:
    """Return amounts like the tokens of calls to a language model: about 800, or far more."""
    rng = random.Random(count)
    return [1 + int(rng.lognormvariate(6.7, 0.9)) for _ in range(count)]


def slugs(count: int, seed: str) -> list[str]:
    """Return different segments such as "fast-python-guide-17", in no order."""
    rng = random.Random(seed)
    return ["-".join([*rng.choices(WORDS, k=rng.randint(1, 5)), str(n)]) for n in range(count)]


def paths(count: int) -> list[str]:
    """Return different paths of a site's pages, such as "blog/tags/python-17"."""
    pairs = zip(popular(SECTIONS, count), slugs(count, "pages"), strict=True)
    return [f"{section}/{slug}" for section, slug in pairs]


def pages(count: int) -> list[str]:
    """Return the names of the daily counters for `count` pages."""
    return [f"views/{path}@1d" for path in paths(count)]


def traffic(count: int) -> list[tuple[str, int]]:
    """Return `count` increments as (name, amount). Many of them are for the same few pages."""
    return list(zip(popular(pages(count), count), amounts(count), strict=True))


def one_day(count: int) -> list[Row]:
    """Return a row for each of `count` pages."""
    return [Row(name, TODAY, n) for name, n in zip(pages(count), amounts(count), strict=True)]


def full_history(count: int) -> list[Row]:
    """Return 400 days for each of `count` pages, of which the first have the most views."""
    rng = random.Random(count)
    return [
        Row(name, day, 1 + int(rng.lognormvariate(8, 0.5) / rank))
        for rank, name in enumerate(pages(count), start=1)
        for day in reversed(DAYS)
    ]


def downloads(count: int) -> list[Row]:
    """Return the rows of `count` counters that are named downloads/CUSTOMER/FILE@1d.

    Nine in ten counters have a customer and a file of their own, so either segment gives almost as
    many groups as there are counters. The others repeat popular customers. Every counter has a
    count for today, and a few have one for each of the past 30 days.
    """
    rng = random.Random(count)
    customers, files = slugs(count * 9 // 10, "customers"), slugs(count * 9 // 10, "files")
    repeats = count - len(files)
    customers += popular(customers, repeats)
    files += files[-repeats:]
    rows = []
    for customer, file, amount in zip(customers, files, amounts(count), strict=True):
        for day in DAYS[: min(int(rng.paretovariate(1.5)), 30)]:
            rows.append(Row(f"downloads/{customer}/{file}@1d", day, rng.randint(1, amount)))
    return rows


def totals[T](increments: Iterable[tuple[T, int]]) -> dict[T, int]:
    """Add up the amounts of each name."""
    sums: Counter[T] = Counter()
    for name, amount in increments:
        sums[name] += amount
    return dict(sums)


def recent_totals(rows: Iterable[Row], days: int) -> dict[str, int]:
    """Return each counter's total over the last `days` days."""
    return totals((name, count) for name, day, count in rows if day >= DAYS[days - 1])


def chunks[T](items: Sequence[T], size: int) -> Iterator[Sequence[T]]:
    """Split `items` into pieces of at most `size`."""
    for first in range(0, len(items), size):
        yield items[first : first + size]
