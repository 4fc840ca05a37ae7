"""The node's Prometheus metrics, and warnings when a resource reaches its limit."""

import logging
import mmap
import os
import platform
import time
from collections.abc import Iterator, Mapping, Sized
from dataclasses import dataclass
from itertools import chain

from counter import __version__
from counter.api.router import Request
from counter.config import Config
from counter.datafile.writer import DataWriter
from counter.http.messages import Response
from counter.membership.clocks import CheckedClock
from counter.membership.view import PeerView
from counter.monitoring.prometheus import CONTENT_TYPE, RequestMetrics, format_metric, labels
from counter.reports.totals import Report
from counter.rpc.health import Traffic
from counter.security.tokens import Needs
from counter.store import CounterStore
from counter.sync.table import SyncTable
from counter.system.logs import ThrottledLog
from counter.system.portability import file_limit

throttled_log = ThrottledLog(logging.getLogger("counter.limits"), time.monotonic)

STARTED_AT = round(time.time(), 3)

# Caps the cardinality of counter_value, which has one series per counter and node.
MAX_COUNTERS = 1000

Samples = Iterator[tuple[str, str, float | Mapping[str, float]]]  # arguments of format_metric()


@dataclass(frozen=True)
class Metrics:
    """The handler, and the components that it measures."""

    config: Config
    store: CounterStore
    writer: DataWriter | None
    peers: PeerView
    sync: SyncTable
    clock: CheckedClock
    traffic: Traffic
    requests: RequestMetrics
    connections: Sized
    waiters: Sized

    def show_metrics(self, request: Request) -> Response:
        """GET /metrics: return Prometheus metrics. Counter names and values require a token."""
        metrics = chain(self._store_metrics(request), self._peer_metrics(), _process_metrics())
        text = "".join(format_metric(*metric) for metric in metrics) + self.requests.format()
        return Response(200, text.encode(), content_type=CONTENT_TYPE)

    def log_reached_limits(self) -> None:
        """Warn about each resource that is at its limit, once a minute. Call this periodically."""
        for name, size, limit in self._list_resources():
            if limit is not None and size >= limit:
                option = f"--max-{name}".replace("_", "-")
                throttled_log.warning("limit reached: option=%s limit=%d", option, limit)

    def _list_resources(self) -> list[tuple[str, int, int | None]]:
        """Return the name and usage of each resource, and its --max-* option if it has one."""
        sizes = {"connections": len(self.connections), "waiting_requests": len(self.waiters)}
        sizes |= self.store.sizes()
        return [
            (name, size, getattr(self.config, f"max_{name}", None)) for name, size in sizes.items()
        ]

    def _store_metrics(self, request: Request) -> Samples:
        accepted = self.store.accepted
        yield "counter_increments_total", "Increments accepted by this process.", accepted
        for name, size, limit in self._list_resources():
            yield f"counter_{name}", f"Number of {name.replace('_', ' ')}.", size
            if limit is not None:
                yield f"counter_{name}_limit", f"Limit for counter_{name}.", limit
        if self.writer:
            yield from _data_file_metrics(self.writer)
        if request.grant.allows(Needs.READ_SOME) and not self.clock.is_doubted():
            counters = self.store.copy_counters(request.grant.read, limit=MAX_COUNTERS)
            report = Report(counters, kind=None, period=None, now=self.clock.wall())
            values = {labels(name=name): value for name, value in report.totals()}
            description = f"Value of a counter, for the first {MAX_COUNTERS} by name."
            yield "counter_value", description, values

    def _peer_metrics(self) -> Samples:
        # Keyed by address, because Prometheus rejects two samples with the same labels.
        active = {labels(address=peer.address): peer.id for peer in self.peers.active()}
        dead = self.peers.dead()
        counts = {labels(state="active"): len(active), labels(state="dead"): len(dead)}
        yield "counter_peers", "Peers, by state.", counts
        unacked = {label: self.sync.count_unacked(peer_id) for label, peer_id in active.items()}
        yield "counter_peer_unconfirmed_increments", "Our increments that a peer lacks.", unacked
        skews = {label: self.clock.skew(peer_id) for label, peer_id in active.items()}
        yield "counter_peer_clock_skew_seconds", "How far a peer's clock is ahead of ours.", skews
        for name, total in self.traffic.totals().items():
            description = f"Peer traffic: {name.replace('_', ' ')}."
            yield f"counter_gossip_{name}_total", description, total


def _data_file_metrics(writer: DataWriter) -> Samples:
    data = writer.status()
    yield "counter_data_ok", "1 if the latest write to the data file succeeded.", int(data.ok)
    yield "counter_data_lag_increments", "Increments not saved yet.", data.lag_increments
    yield "counter_data_lag_seconds", "Time since the data file was up to date.", data.lag_s


def _process_metrics() -> Samples:
    versions = labels(version=__version__, python=platform.python_version())
    yield "counter_build_info", "Always 1.", {versions: 1}
    yield "process_start_time_seconds", "Process start time, as Unix time.", STARTED_AT
    yield "process_cpu_seconds_total", "CPU time of the process.", time.process_time()
    if (max_files := file_limit()) is not None:
        yield "process_max_fds", "Maximum open file descriptors.", max_files
    if os.path.exists("/proc/self/statm"):  # only on Linux
        with open("/proc/self/statm") as file:
            pages = int(file.read().split()[1])
        yield "process_resident_memory_bytes", "Resident memory size.", pages * mmap.PAGESIZE
        yield "process_open_fds", "Open file descriptors.", len(os.listdir("/proc/self/fd"))
