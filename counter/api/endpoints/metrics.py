"""GET /metrics, in Prometheus's text format."""

import contextlib
import json
import mmap
import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass

from counter import __version__
from counter.api.access import Grant
from counter.api.monitor import Monitor
from counter.api.router import Request
from counter.cluster.lifecycle import Replication
from counter.cluster.membership import PeerView
from counter.config import Config
from counter.disk.datafile import DataFile
from counter.http.connections import ConnectionTable
from counter.http.exchange import Response
from counter.process.system import Clock
from counter.store.store import Store

MAX_VALUES = 1000
STARTED_AT = time.time()

Samples = dict[str, float]  # by their labels, such as '{state="dead"}'
Metric = tuple[str, str, Samples]  # with a name and a description


@dataclass(frozen=True)
class Metrics:
    """The handler."""

    config: Config
    store: Store
    peers: PeerView
    replicator: Replication
    data_file: DataFile | None
    connections: ConnectionTable
    monitor: Monitor
    clock: Clock

    def show_metrics(self, request: Request) -> Response:
        """GET /metrics: return the node's metrics, and the counts that the caller may read."""
        lines = []
        for name, description, samples in self._collect(request.grant):
            kind = "counter" if name.endswith("_total") else "gauge"
            name = name if name.startswith("process_") else f"counter_{name}"
            lines += [f"# HELP {name} {description}\n", f"# TYPE {name} {kind}\n"]
            lines += [f"{name}{labels} {value}\n" for labels, value in samples.items()]
        content_type = "text/plain; version=0.0.4; charset=utf-8"
        return Response("".join(lines).encode(), content_type=content_type)

    def _collect(self, grant: Grant) -> Iterator[Metric]:
        yield from _process_metrics()
        yield from self._usage_metrics()
        yield from self._peer_metrics()
        responses: Samples = {
            _labels(route=route, status=status): count
            for (route, status), count in self.monitor.count_responses().items()
        }
        yield "http_requests_total", "Responses, by route and status.", responses
        if file := self.data_file:
            yield "data_ok", "1 if the latest save succeeded.", {"": int(file.error is None)}
            yield "data_lag_seconds", "Time since the file was up to date.", {"": file.lag_s}
        if not grant.is_anonymous:
            page = self.store.snapshots.take_many(grant.read, self.clock.time(), limit=MAX_VALUES)
            values: Samples = {_labels(name=s.counter): s.total(s.current) or 0 for s in page}
            yield "value", f"The values of the first {MAX_VALUES} counters.", values

    def _usage_metrics(self) -> Iterator[Metric]:
        sizes = asdict(self.store.usage()) | {"connections": self.connections.count()}
        limits = {
            "counters": self.config.max_counters,
            "windows": self.config.max_windows,
            "idempotency_keys": self.config.max_idempotency_keys,
            "connections": self.connections.limit,
        }
        for name, size in sizes.items():
            yield name, f"Number of {name.replace('_', ' ')}.", {"": size}
            if name in limits:
                yield f"{name}_limit", f"Limit for counter_{name}.", {"": limits[name]}

    def _peer_metrics(self) -> Iterator[Metric]:
        active, dead = self.peers.active(), self.peers.dead()
        states: Samples = {_labels(state="active"): len(active), _labels(state="dead"): len(dead)}
        unconfirmed: Samples = {}
        skews: Samples = {}
        for peer in active:
            labels = _labels(address=peer.address)
            unconfirmed[labels] = self.store.ownership.estimate_unconfirmed(peer.vector)
            skews[labels] = peer.skew_s
        yield "peers", "Peers, by state.", states
        yield "syncs_failed_total", "Syncs that were given up.", {"": self.replicator.failed_syncs}
        yield "peer_unconfirmed_increments", "Our increments that a peer lacks.", unconfirmed
        yield "peer_clock_skew_seconds", "How far a peer's clock is ahead of ours.", skews


def _process_metrics() -> Iterator[Metric]:
    yield "build_info", "The version of this node.", {_labels(version=__version__): 1}
    yield "process_start_time_seconds", "Unix time of the start.", {"": STARTED_AT}
    yield "process_cpu_seconds_total", "User and system time.", {"": time.process_time()}
    with contextlib.suppress(OSError), open("/proc/self/statm") as pages:  # only Linux has it
        size = int(pages.read().split()[1]) * mmap.PAGESIZE
        yield "process_resident_memory_bytes", "Memory in use.", {"": size}


def _labels(**labels: object) -> str:
    quoted = {name: json.dumps(str(value), ensure_ascii=False) for name, value in labels.items()}
    return "{" + ",".join(f"{name}={value}" for name, value in quoted.items()) + "}"
