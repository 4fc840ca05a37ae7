"""GET /metrics, checked with the Prometheus parser."""

import pytest
from prometheus_client.parser import text_string_to_metric_families

from counter.monitoring.prometheus import RequestMetrics
from counter.system.logs import ThrottledLog
from tests.helpers import DEADLINE_S, connect, run_node, wait_until


def read_metrics(text):
    """Return {(name, labels, …): value}, such as {("counter_value", "visits"): 1.0}."""
    metrics = {}
    for family in text_string_to_metric_families(text):
        assert family.documentation
        for sample in family.samples:
            key = (sample.name, *sample.labels.values())
            assert key not in metrics  # A duplicate sample would fail the whole scrape.
            metrics[key] = sample.value
    return metrics


def test_sizes_and_limits_are_exported(node):
    node.post("/increments", json={"visits": 5, 'quote"and\\backslash': 1, "a@1h": 2})
    response = node.get("/metrics")
    assert response.headers["Content-Type"].startswith("text/plain; version=0.0.4")
    metrics = read_metrics(response.text)
    assert metrics["counter_value", "visits"] == 5
    assert metrics["counter_value", 'quote"and\\backslash'] == 1
    assert metrics["counter_increments_total",] == 3
    assert metrics["counter_counters",] == 3
    assert metrics["counter_counters_limit",] == 100_000
    assert metrics["counter_windows",] == 1
    assert metrics["counter_connections",] == 1
    # Error series must start at 0, or rate() would miss the first error.
    assert metrics["counter_http_requests_total", "/increment", "507"] == 0
    assert metrics["counter_gossip_messages_failed_total",] == 0


def test_increments_total_excludes_the_previous_process(node, start_node, monkeypatch):
    """Including an adopted replica's earlier increments would look like a burst of traffic."""
    monkeypatch.setattr("counter.lifecycle.leaving.PATIENCE_S", DEADLINE_S)
    # A node that has never written would keep the predecessor's replica for its own use.
    node.post("/increment")
    with run_node(peers=(node.address,), drain_timeout=DEADLINE_S) as predecessor:
        for _ in range(5):
            predecessor.post("/increment?acks=2")
    successor = start_node(peers=(node.address,))
    wait_until(lambda: successor.get("/readyz").ok)
    successor.post("/increment")
    assert list(successor.app.store.own_vector().values()) == [6]
    assert read_metrics(successor.get("/metrics").text)["counter_increments_total",] == 1


def test_only_the_first_1000_counters_are_exported(node):
    for start in (0, 1000):
        names = [f"counter-{number:04}" for number in range(start, start + 1000)]
        node.post("/increments", json=dict.fromkeys(names, 1))
    metrics = read_metrics(node.get("/metrics").text)
    names = [name for name, *_ in metrics]
    assert names.count("counter_value") == 1000
    assert ("counter_value", "counter-0999") in metrics


def test_requests_are_counted_by_route_and_status(node):
    for path in ("/count/a", "/count/b", "/count?x=1", "/wrong", "/wrong/2"):
        node.get(path)
    metrics = read_metrics(node.get("/metrics").text)
    requests = {
        tuple(labels): value
        for (name, *labels), value in metrics.items()
        if name == "counter_http_requests_total" and value > 0
    }
    assert requests == {("/count", "200"): 2, ("/count", "400"): 1, ("other", "404"): 2}


def test_reaching_a_limit_is_logged(start_node, caplog, monkeypatch):
    monkeypatch.setattr(ThrottledLog, "PERIOD_S", 0)  # other tests share the log's budget
    node = start_node(max_connections=2)
    with connect(node), connect(node):
        wait_until(lambda: "limit reached: option=--max-connections limit=2" in caplog.messages)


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
    assert metrics["counter_gossip_messages_sent_total",] > 0
    assert ("counter_data_ok",) not in metrics
    metrics = read_metrics(node.get("/metrics").text)
    assert metrics["counter_data_ok",] == 1


@pytest.mark.parametrize(
    "duration_s, bucket", [(0.00005, "0.0001"), (0.0001, "0.0001"), (0.3, "1")]
)
def test_histogram_buckets_are_cumulative(duration_s, bucket):
    request_metrics = RequestMetrics()
    request_metrics.observe("/count", 200, duration_s)
    metrics = read_metrics(request_metrics.format())
    name = "counter_http_request_duration_seconds"
    bounds = [bound for key, *_, bound in metrics if key == f"{name}_bucket"]
    counts = [metrics[f"{name}_bucket", "/count", bound] for bound in bounds]
    assert counts == sorted(counts)
    assert bounds[counts.index(1)] == bucket
    assert metrics[f"{name}_count", "/count"] == 1
    assert metrics[f"{name}_sum", "/count"] == duration_s
