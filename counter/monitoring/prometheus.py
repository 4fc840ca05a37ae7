"""The Prometheus text exposition format (version 0.0.4), and request metrics."""

import threading
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from itertools import accumulate

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

# These series start at 0 for every route. Otherwise rate() would miss the first error.
ALERT_STATUSES = (500, 503, 507)

# Upper bounds of the latency buckets, in seconds.
BUCKETS_S = (1e-4, 2.5e-4, 5e-4, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0)


def format_metric(name: str, help: str, value: float | Mapping[str, float]) -> str:
    """Format a gauge or, if its name ends in _total, a counter.

    `value` is a number, or maps each result of labels() to one.
    """
    samples = value if isinstance(value, Mapping) else {"": value}
    return _format_family(name, help, "counter" if name.endswith("_total") else "gauge", samples)


def labels(**values: object) -> str:
    """Format a sample's labels, such as {route="/count",status="200"}."""
    pairs = (f'{label}="{_escape(value)}"' for label, value in values.items())
    return "{" + ",".join(pairs) + "}"


def _escape(text: object) -> str:
    return str(text).replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def _format_family(name: str, help: str, kind: str, samples: Mapping[str, float]) -> str:
    lines = (f"{name}{suffix} {value}\n" for suffix, value in samples.items())
    return f"# HELP {name} {help}\n# TYPE {name} {kind}\n" + "".join(lines)


@dataclass(slots=True)
class _RouteStats:
    by_status: dict[int, int] = field(default_factory=lambda: defaultdict(int))
    by_bucket: list[int] = field(default_factory=lambda: [0] * (len(BUCKETS_S) + 1))
    total_s: float = 0.0

    def histogram(self, route: str) -> Iterator[tuple[str, float]]:
        bounds = [*(f"{bound:g}" for bound in BUCKETS_S), "+Inf"]
        for bound, count in zip(bounds, accumulate(self.by_bucket), strict=True):
            yield f"_bucket{labels(route=route, le=bound)}", count
        yield f"_sum{labels(route=route)}", self.total_s
        yield f"_count{labels(route=route)}", sum(self.by_bucket)


class RequestMetrics:
    """Request counts and latency histograms by route. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()  # guards _routes and its values
        self._routes = defaultdict[str, _RouteStats](_RouteStats)

    def add_route(self, route: str) -> None:
        """Export a route's error counts from now on, even while they are 0."""
        with self._lock:
            self._routes[route].by_status.update(dict.fromkeys(ALERT_STATUSES, 0))

    def observe(self, route: str, status: int, duration_s: float) -> None:
        """Record one completed request."""
        bucket = bisect_left(BUCKETS_S, duration_s)
        with self._lock:
            stats = self._routes[route]
            stats.by_status[status] += 1
            stats.by_bucket[bucket] += 1
            stats.total_s += duration_s

    def format(self) -> str:
        """Format the request counter and the latency histogram."""
        counts: dict[str, float] = {}
        durations: dict[str, float] = {}
        with self._lock:
            for route, stats in self._routes.items():
                for status, count in stats.by_status.items():
                    counts[labels(route=route, status=status)] = count
                if any(stats.by_bucket):
                    durations.update(stats.histogram(route))
        text = format_metric("counter_http_requests_total", "HTTP requests.", counts)
        name = "counter_http_request_duration_seconds"
        return text + _format_family(name, "HTTP request latency.", "histogram", durations)
