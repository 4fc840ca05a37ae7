"""Follows docs/guides/move-from-redis.md with real Redis servers."""

import csv
import os
import random
import subprocess
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from tests.guides import (
    FIRST_NODE,
    find_free_ports,
    follow,
    use_ports,
)
from tests.helpers import require_program, wait_until
from tests.test_docs import find_blocks, read

pytestmark = pytest.mark.heavy

# Moves the traffic of a `Registry` on to its next phase.
ENTER_PHASE = """
```sh
touch {0}.requested; until [ -e {0}.reached ]; do sleep 0.05; done
```
"""
EXPORT_AT_THE_END = """
```sh
$ counter export --fresh > final.csv && echo exported
exported
```
"""
# The packages in Redis, and how they must be spelled in the names of counters.
PACKAGES = {
    "flask": "flask",
    "@babel/core": "%40babel/core",
    "org.slf4j:api": "org.slf4j:api",
    '100% "café", too ': '100%25 "café", too ',
    "..": "%2E%2E",
}


class Registry:
    """The application of the guide on Redis. It notes each download in a ledger too."""

    def __init__(self, redis):
        self.redis = redis
        self.ledger = Counter()  # by the name of the counter and the day

    def count_in_redis(self, package, amount=1, age=0):
        day = self.note(package, amount, age)
        self.redis.incrby(f"downloads:{package}:{day}", amount)
        self.redis.incrby(f"downloads:{package}:total", amount)

    def note(self, package, amount=1, age=0):
        day = str(datetime.now(ZoneInfo("Europe/Berlin")).date() - timedelta(days=age))
        self.ledger[f"downloads/{PACKAGES[package]}@1d", day] += amount
        self.ledger[f"lifetime/{PACKAGES[package]}", ""] += amount
        return day

    def serve(self, folder, count_in_cluster):
        """Count downloads without a pause, and go through the phases that the shell requests."""
        rng = random.Random(1)
        phases = [("rollout", 0), ("switched", 0.5), ("stopped", 1)]
        for next_phase, share_of_cluster in phases:
            downloads = 0
            while downloads < 50 or not (folder / f"{next_phase}.requested").exists():
                package = rng.choice(list(PACKAGES))
                if rng.random() < share_of_cluster:
                    count_in_cluster(package)
                    self.note(package)
                else:
                    self.count_in_redis(package)
                downloads += 1
                time.sleep(0.005)
            (folder / f"{next_phase}.reached").touch()


@pytest.fixture
def redis_url(tmp_path):
    """The URL of an empty Redis server."""
    path = tmp_path / "redis"
    options = ["--port", "0", "--unixsocket", path, "--save", "", "--logfile", os.devnull]
    with subprocess.Popen([require_program("redis-server"), *options]) as server:
        try:
            wait_until(path.exists)
            yield f"unix://{path}"
        finally:
            server.kill()


def test_move_from_redis_under_traffic_ends_equal_to_a_ledger(redis_url, tmp_path, monkeypatch):
    registry = Registry(pytest.importorskip("redis").Redis.from_url(redis_url))
    for package in PACKAGES:
        for age in range(1, 500):  # Without --keep, a node would have only 400 days.
            registry.count_in_redis(package, 24 if age <= 7 else 22, age)

    guide = read("docs/guides/move-from-redis.md").replace("redis://127.0.0.1:6379", redis_url)
    rollout = ENTER_PHASE.format("rollout") + ENTER_PHASE.format("switched")
    guide = guide.replace("## Import the history", rollout)
    guide += ENTER_PHASE.format("stopped") + EXPORT_AT_THE_END

    ports = find_free_ports(1)
    monkeypatch.setenv("COUNTER_SERVERS", use_ports(FIRST_NODE, ports))
    application = {}
    exec(find_blocks(guide, "python")[0], application)
    with application["counters"], ThreadPoolExecutor() as threads:
        traffic = threads.submit(registry.serve, tmp_path, application["count_download"])
        try:
            follow(guide, ports, tmp_path)
        finally:  # After a failed step, the traffic has to end too.
            for phase in ("rollout", "switched", "stopped"):
                (tmp_path / f"{phase}.requested").touch()
        traffic.result()

    _header, *rows = csv.reader((tmp_path / "final.csv").read_text("utf-8").splitlines())
    assert {(name, start[:10]): int(count) for name, start, count in rows} == registry.ledger
