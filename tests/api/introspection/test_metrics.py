"""GET /metrics, checked with the Prometheus parser."""

import math
import time

import pytest
from prometheus_client.parser import text_string_to_metric_families

from counter import __version__
from counter.crdt.retries.deduplicator import Collisions
from counter.node.monitor import Histogram
from tests.helpers import wait_until

pytestmark = pytest.mark.quick


def read_metrics(text):
    """Return the samples by name, or by (name, label values, …) if they have labels.

    For example: {"counter_counters": 3.0, ("counter_peers", "active"): 1.0}.
    """
    metrics = {}
    for family in text_string_to_metric_families(text):
        assert family.documentation
        for sample in family.samples:
            key = (sample.name, *sample.labels.values()) if sample.labels else sample.name
            assert key not in metrics  # A duplicate sample would fail the whole scrape.
            metrics[key] = sample.value
    return metrics


def test_sizes_and_limits_are_exported(node):
    node.post("/increments", json={"visits": 5, "orders": 1, "a@1h": 2})
    response = node.get("/metrics")
    assert response.headers["Content-Type"].startswith("text/plain; version=0.0.4")
    metrics = read_metrics(response.text)
    assert metrics["counter_counters"] == 3
    assert metrics["counter_counters_limit"] == 100_000
    assert metrics["counter_windows"] == 3  # a plain counter has one, too
    assert "# HELP counter_windows Used capacity" in response.text
    assert metrics["counter_connections"] == 1
    assert metrics["counter_syncs_failed_total"] == 0


def test_deduplication_is_exported(node):
    for _ in range(2):
        node.post("/increment", headers={"Idempotency-Key": "order-1"})
    node.app.monitor.key_reuse.record_merge(Collisions(duplicates=2, conflicts=3))
    metrics = read_metrics(node.get("/metrics").text)
    assert metrics["counter_replays_total"] == 1
    assert metrics["counter_duplicates_undone_total"] == 2
    assert metrics["counter_key_conflicts_total"] == 3


def test_the_process_is_described(node):
    metrics = read_metrics(node.get("/metrics").text)
    assert metrics["counter_build_info", __version__] == 1
    assert 0 < metrics["process_start_time_seconds"] <= time.time()
    assert 0 < metrics["process_cpu_seconds_total"] <= time.process_time()


def test_counters_of_past_windows_are_not_in_use(node):
    last_week = int(time.time()) - 7 * 86_400
    node.post("/increments", json={"plain": 1, "past@1d": [[last_week, 1]]})
    metrics = read_metrics(node.get("/metrics").text)
    assert metrics["counter_counters"] == 2
    assert metrics["counter_counters_in_use"] == 1


def test_long_lived_keys_show_as_full_when_they_are_rejected(start_node):
    node = start_node(max_idempotency_keys=4)
    for key in "abc":
        response = node.post(
            "/increment", headers={"Idempotency-Key": key, "Idempotency-TTL": "86400"}
        )
    assert response.json()["type"] == "/problems/keys-full"
    metrics = read_metrics(node.get("/metrics").text)
    assert metrics["counter_idempotency_keys"] == 2
    assert metrics["counter_idempotency_keys_usage_ratio"] == 1


def test_requests_are_counted_by_route_and_status(node):
    for path in ("/count/a", "/count/b", "/count?x=1", "/wrong", "/wrong/2"):
        node.get(path)
    metrics = read_metrics(node.get("/metrics").text)
    requests = {
        key: value
        for key, value in metrics.items()
        if "counter_http_requests_total" in key and value > 0
    }
    assert requests == {
        ("counter_http_requests_total", "/count[/NAME]", "200"): 2,
        ("counter_http_requests_total", "/count[/NAME]", "400"): 1,
        ("counter_http_requests_total", "other", "404"): 2,
    }


def test_peer_and_data_file_status_are_exported(start_node, tmp_path):
    node = start_node(data=str(tmp_path / "data"))
    peer = start_node(peers=(node.address,))
    assert peer.post("/increment?acks=2").ok
    nothing_unconfirmed = f'counter_peer_unconfirmed_increments{{address="{node.address}"}} 0\n'
    wait_until(lambda: nothing_unconfirmed in peer.get("/metrics").text)

    metrics = read_metrics(peer.get("/metrics").text)
    assert metrics["counter_peers", "active"] == 1
    assert metrics["counter_peers", "dead"] == 0
    assert abs(metrics["counter_peer_clock_skew_seconds", node.address]) < 60
    assert "counter_data_ok" not in metrics  # The peer has no data file.

    metrics = read_metrics(node.get("/metrics").text)
    assert metrics["counter_data_ok"] == 1


def test_latency_is_a_histogram_by_route(node):
    node.get("/count/a")
    node.get("/count/b?x=1")
    metrics = read_metrics(node.get("/metrics").text)
    assert metrics["counter_http_request_duration_seconds_bucket", "/count[/NAME]", "+Inf"] == 2
    assert metrics["counter_http_request_duration_seconds_count", "/count[/NAME]"] == 2
    assert ("counter_http_request_duration_seconds_sum", "/count[/NAME]") in metrics


def test_a_bucket_counts_every_duration_up_to_its_bound():
    histogram = Histogram()
    for duration_s in (0.25, 0.5, 1000):
        histogram.observe(duration_s)
    buckets = histogram.cumulative_counts()
    assert buckets[0.1] == 0
    assert buckets[0.25] == 1
    assert buckets[1.0] == 2
    assert buckets[math.inf] == 3
    assert histogram.sum_s == 1000.75
