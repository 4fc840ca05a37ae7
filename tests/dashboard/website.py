"""An invented website with three months of history, and an independent count of its visits."""

import random
from collections import Counter
from datetime import date, datetime, timedelta
from typing import NamedTuple
from zoneinfo import ZoneInfo

ZONE = ZoneInfo("America/Los_Angeles")  # its clocks went back on 1 November 2026
FIRST_VISIT = datetime(2026, 8, 30, tzinfo=ZONE)
NOW = datetime(2026, 12, 2, 20, 30, tzinfo=ZONE)  # a Wednesday, but already Thursday in UTC

PAGES = ["", "pricing", "blog/launch", "docs", "docs/install", "blog/why-we-count", "about"]
PAGES += ["docs/api", "changelog", "contact", "careers"]
HOSTS = ["google.com", "news.ycombinator.com", "github.com", "duckduckgo.com", "reddit.com"]
HOSTS += ["bing.com", "lobste.rs", "t.co", "linkedin.com"]
BATCH = 250


class Visit(NamedTuple):
    time: int
    page: str
    host: str | None
    visitor: str


def invent_visits(attempts):
    """Return visits at all hours, with quiet weekends and a busy week in November."""
    noise = random.Random(1)

    def choose(names):
        return noise.choices(names, [1 / rank for rank in range(1, len(names) + 1)])[0]

    visits = []
    for _ in range(attempts):
        time = noise.randrange(int(FIRST_VISIT.timestamp()), int(NOW.timestamp()))
        day = datetime.fromtimestamp(time, ZONE).date()
        level = 1 if date(2026, 11, 16) <= day <= date(2026, 11, 20) else 0.65
        if noise.random() < level * (0.6 if day.weekday() >= 5 else 1):
            host = choose(HOSTS) if noise.random() < 0.3 else None
            visits.append(Visit(time, choose(PAGES), host, f"v{noise.randrange(attempts // 10)}"))
    return visits


def send_visits(node, visits):
    """Count the visits at their Unix times, so that the node decides which day each is in."""
    for first in range(0, len(visits), BATCH):
        batch = {}
        for time, page, host, visitor in visits[first : first + BATCH]:
            batch.setdefault(f"views/{page}@1d", []).append([time, 1])
            batch.setdefault("visitors/all@1d:unique", []).append([time, visitor])
            if host:
                batch.setdefault(f"referrers/{host}@1d", []).append([time, 1])
        node.post("/increments", json=batch).raise_for_status()


def count_visits(visits, first_day, last_day):
    """Return {tile: (total, counts by entry)} for some days, such as "2026-11-01"."""
    start = datetime.fromisoformat(first_day).replace(tzinfo=ZONE)
    end = datetime.fromisoformat(last_day).replace(tzinfo=ZONE) + timedelta(days=1)
    chosen = [visit for visit in visits if start.timestamp() <= visit.time < end.timestamp()]
    pages = Counter(visit.page or "/" for visit in chosen)
    hosts = Counter(visit.host for visit in chosen if visit.host)
    return {
        "views": (pages.total(), pages),
        "referrers": (hosts.total(), hosts),
        "visitors": (len({visit.visitor for visit in chosen}), Counter()),
    }
