"""Keyed, strict and fresh traffic, with a tally that depends on neither the nodes nor the client.

Five callers each send about ten requests a second, each on a new connection. They repeat a write
with the same key until it has a definite response. The strict callers race for shows of five seats.
"""

import contextlib
import itertools
import threading
import time
import uuid
from collections import Counter, defaultdict
from typing import NamedTuple

import requests

from tests.container_clusters.shell import wait_until

SEATS = 5
PAUSE_S = 0.1
TIMEOUTS_S = (1, 7)  # for connecting, and for the response
KINDS = ("keyed", "strict", "fresh")
ANSWERS = (200, 409)


class Attempt(NamedTuple):
    ended_at: float
    has_succeeded: bool


class Traffic:
    """Sends requests to each of some URLs in turn, for the duration of a `with` block.

    Attributes:
        confirmed: The number of writes that have got a 200, by counter name.
        options: Further arguments for each request, such as headers.
    """

    def __init__(self, urls, **options):
        self.options = options
        self.confirmed = Counter()
        self._urls = urls
        self._prefix = uuid.uuid4().hex
        self._lock = threading.Lock()  # guards `confirmed`, `_attempts` and `_stale_reads`
        self._attempts = defaultdict(list)  # by kind
        self._stale_reads = 0
        self._is_stopping = False
        self._is_aborted = False
        self._may_sell = threading.Event()
        self._may_sell.set()
        callers = [self._count, self._count, self._sell, self._sell, self._read]
        self._threads = [
            threading.Thread(target=caller, args=[itertools.cycle(urls)]) for caller in callers
        ]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self._is_aborted = True
        self._stop()

    def _stop(self):
        self._is_stopping = True
        self._may_sell.set()
        for thread in self._threads:
            thread.join()

    # The callers

    def _count(self, urls):
        while not self._is_stopping:
            self._write("keyed", urls, f"{self._prefix}/orders", "acks=2&durable=true")

    def _sell(self, urls):
        show = 0
        while self._may_sell.wait() and not self._is_stopping:
            name = f"{self._prefix}/seats/{show}"
            if self._write("strict", urls, name, f"strict=true&max={SEATS}") == 409:
                show += 1

    def _read(self, urls):
        name = f"{self._prefix}/orders"
        while not self._is_stopping:
            at_least = self.confirmed[name]
            response = self._attempt("fresh", "GET", f"{next(urls)}/count/{name}?fresh=true")
            if response and response.json()["count"] < at_least:
                with self._lock:
                    self._stale_reads += 1

    def _write(self, kind, urls, name, query):
        headers = {"Idempotency-Key": uuid.uuid4().hex}
        while not self._is_aborted:
            response = self._attempt(
                kind, "POST", f"{next(urls)}/increment/{name}?{query}", headers
            )
            if response is not None:
                with self._lock:
                    self.confirmed[name] += response.status_code == 200
                return response.status_code
        return None

    def _attempt(self, kind, method, url, headers=None):
        """Send a request, and return its response, or None if the request has failed."""
        response = None
        with contextlib.suppress(requests.RequestException):
            response = self._send(method, url, headers)
        has_succeeded = response is not None and response.status_code in ANSWERS
        with self._lock:
            self._attempts[kind].append(Attempt(time.monotonic(), has_succeeded))
        time.sleep(PAUSE_S)
        return response if has_succeeded else None

    def _send(self, method, url, headers=None):
        headers = self.options.get("headers", {}) | (headers or {})
        options = self.options | {"headers": headers, "timeout": TIMEOUTS_S}
        return requests.request(method, url, **options)

    # What a test does with the traffic

    @contextlib.contextmanager
    def with_token_at(self, url):
        """Move the mutex token to a node, and keep it there for the duration of a `with` block."""
        self._may_sell.clear()
        try:
            wait_until(lambda: self._attempts["strict"][-1].ended_at < time.monotonic() - 1)
            assert self._send("POST", f"{url}/increment/token?strict=true").status_code == 200
            yield
        finally:
            self._may_sell.set()

    def count_failures(self, kind):
        return sum(not attempt.has_succeeded for attempt in self._attempts[kind])

    def wait_until_well(self):
        """Wait until ten requests of each kind in a row have succeeded, after this call."""
        began_at = time.monotonic()

        def is_well(kind):
            latest = self._attempts[kind][-10:]
            return len(latest) == 10 and all(ok and at > began_at for at, ok in latest)

        wait_until(lambda: all(map(is_well, KINDS)))

    def finish(self):
        """Let the traffic recover, stop it, and assert that the cluster has counted it exactly."""
        self.wait_until_well()
        self._stop()
        assert self._stale_reads == 0
        assert max(count for name, count in self.confirmed.items() if "/seats/" in name) == SEATS
        for url in self._urls:
            assert self.read_counts(url) == +self.confirmed

    def read_counts(self, url):
        """Return what a fresh read at a node says of this traffic's counters."""
        response = self._send("GET", f"{url}/counts?prefix={self._prefix}&fresh=true&format=csv")
        assert response.status_code == 200, response.text
        rows = [line.split(",") for line in response.text.splitlines()[1:]]
        return Counter({name: int(count) for name, _start, count in rows})

    def summarize(self):
        """Return the failed requests of each kind, and the longest time without a success."""
        parts = [f"{self.confirmed.total()} writes"]
        for kind in KINDS:
            attempts = self._attempts[kind]
            successes = [attempt.ended_at for attempt in attempts if attempt.has_succeeded]
            gap_s = max((b - a for a, b in itertools.pairwise(successes)), default=0)
            parts.append(
                f"{kind} {self.count_failures(kind)}/{len(attempts)} failed, gap {gap_s:.1f} s"
            )
        return "; ".join(parts)
