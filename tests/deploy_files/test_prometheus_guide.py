"""The guide's scrapes and alerts, and the jobs at the top of alerts.yaml, in a real Prometheus."""

import json
import re
import subprocess
from datetime import UTC, datetime
from pathlib import Path

import pytest
import requests
import yaml
from counter_client import Counters, Meter

from tests.api.callers import bearer
from tests.helpers import require_program, run_program, wait_until, write_private
from tests.ports import find_free_ports

pytestmark = pytest.mark.heavy

PROJECT = Path(__file__).parents[2]
GUIDE = PROJECT / "docs/guides/prometheus.md"
ALERTS = PROJECT / "deploy/alerts.yaml"
PREFIXES = ["spend/", "credit/", "meters/", "quotas/", "orders"]
TOKENS = "write writer\n" + "".join(f"read scraper {prefix}\n" for prefix in PREFIXES)


class Prometheus:
    """Queries a running Prometheus, and changes the targets that it discovers."""

    def __init__(self, folder):
        [self.port] = find_free_ports(1)
        self.targets_file = folder / "targets.json"
        self.set_targets([])

    def set_targets(self, addresses, **labels):
        self.targets_file.write_text(json.dumps([{"targets": addresses, "labels": labels}]))

    def query(self, expression):
        """Return the labels of each series, or [] while Prometheus is starting."""
        try:
            url = f"http://127.0.0.1:{self.port}/api/v1/query"
            response = requests.get(url, params={"query": expression})
        except requests.ConnectionError:
            return []
        return [each["metric"] for each in response.json()["data"]["result"]] if response.ok else []

    def wait_for_alerts(self, expected):
        """Wait until exactly these alerts fire. Each is its name, and what it is about."""

        def describe(alert):
            subject = alert.get("name") or alert.get("customer") or alert["job"]
            return alert["alertname"], subject

        wait_until(
            lambda: set(map(describe, self.query("ALERTS{alertstate='firing'}"))) == expected
        )


@pytest.fixture
def start_prometheus(tmp_path):
    """A factory that takes settings and rules. It shortens all waits, and replaces the targets."""
    processes = []

    def start(settings, rules):
        prometheus = Prometheus(tmp_path)
        settings["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s"}
        for job in settings["scrape_configs"]:
            job.pop("static_configs", None)
            job["file_sd_configs"] = [{"files": [prometheus.targets_file.name]}]
        [group] = rules["groups"]
        group.pop("interval", None)
        for rule in group["rules"]:
            rule.pop("for", None)
        (tmp_path / "prometheus.yml").write_text(yaml.dump(settings))
        (tmp_path / settings["rule_files"][0]).write_text(yaml.dump(rules))

        address = f"127.0.0.1:{prometheus.port}"
        command = [require_program("prometheus"), f"--web.listen-address={address}"]
        command += ["--config.file=prometheus.yml", "--storage.tsdb.path=data"]
        processes.append(subprocess.Popen(command, cwd=tmp_path, stderr=subprocess.DEVNULL))
        return prometheus

    yield start
    for process in processes:
        process.kill()
        process.wait()


def read_example(introduction):
    """Return the YAML in alerts.yaml that follows a paragraph which ends with `introduction`."""
    _, _, rest = ALERTS.read_text().partition(f"{introduction}\n#\n")
    example = re.match(r"(#  .*\n)+", rest)[0]
    return yaml.safe_load(re.sub("^#", "", example, flags=re.MULTILINE))


def make_pod_labels(namespace):
    return {"__meta_kubernetes_pod_label_app": "counter", "__meta_kubernetes_namespace": namespace}


def record_usage(address, amounts):
    """Record each customer's tokens in a Meter, at a cost of 5."""
    with Counters(address, token="writer") as counters:
        meter = Meter(counters, "tokens", acks=3, durable=False)
        for customer, amount in amounts.items():
            meter.record("event-1", customer, amount, time=datetime.now(UTC), cost=5)


def test_each_alert_of_the_guide_fires_when_it_should(start_process, start_prometheus, tmp_path):
    options = ["--token-file", write_private(tmp_path / "tokens", TOKENS)]
    options += ["--secret-file", write_private(tmp_path / "secret", "s" * 32)]
    first = start_process(*options)
    nodes = [first, *(start_process(*options, "--peers", first.client.address) for _ in range(2))]
    wait_until(lambda: all(node.client.get("/readyz").ok for node in nodes))

    settings, rules = map(yaml.safe_load, re.findall(r"```yaml\n(.*?)```", GUIDE.read_text(), re.S))
    jobs = [job["job_name"] for job in settings["scrape_configs"]]
    (tmp_path / "counts-token").write_text("scraper")
    prometheus = start_prometheus(settings, rules)
    prometheus.set_targets([node.client.address for node in nodes])

    # Before the first count, all scrapes succeed.
    wait_until(lambda: len(prometheus.query("up == 1")) == len(jobs) * len(nodes))
    prometheus.wait_for_alerts({("NoOrders", "orders@1m")})

    # Acme reaches each threshold, and Bolt stays just short of it.
    counts = {
        "orders@1m": 1,
        "spend/acme@1d": 45_000,
        "spend/bolt@1d": 44_999,
        "credit/acme/balance": 5,
        "credit/bolt/balance": 6,
        "quotas/acme/tokens": 100,
        "quotas/bolt/tokens": 1000,
    }
    assert first.client.post("/increments?acks=3", json=counts, headers=bearer("writer")).ok
    record_usage(first.client.address, {"acme": 90, "bolt": 899})
    wait_until(lambda: len(prometheus.query("counter_value")) == (len(counts) + 2) * len(nodes))
    about_acme = {
        ("BudgetNearlySpent", "spend/acme@1d"),
        ("CreditUsedUp", "credit/acme/balance"),
        ("QuotaNearlyUsed", "acme"),
    }
    prometheus.wait_for_alerts(about_acme)

    # The other nodes keep those alerts firing while one is down.
    first.kill()
    prometheus.wait_for_alerts(about_acme | {("CountsNotScraped", job) for job in jobs})

    prometheus.set_targets([])
    prometheus.wait_for_alerts({("CountsHaveNoTargets", job) for job in jobs})


def test_the_supplied_alerts_watch_pods_once_they_are_relabeled(start_process, start_prometheus):
    job = {"job_name": "kubernetes-pods", "relabel_configs": read_example("relabel_configs with:")}
    settings = {"rule_files": ["alerts.yaml"], "scrape_configs": [job]}
    prometheus = start_prometheus(settings, yaml.safe_load(ALERTS.read_text()))
    prometheus.wait_for_alerts({("CounterNodesMissing", "counter")})

    node = start_process()
    prometheus.set_targets([node.client.address], **make_pod_labels("shop"))
    prometheus.wait_for_alerts(set())

    node.kill()
    prometheus.wait_for_alerts({("CounterNodeDown", "counter:shop")})


def test_the_supplied_alerts_watch_the_pods_of_the_pod_monitor(start_process, start_prometheus):
    """The test translates the monitor's relabeling for Prometheus, as the Operator would."""
    monitor = yaml.safe_load((PROJECT / "deploy/kubernetes/pod-monitor.yaml").read_text())
    [rule] = monitor["spec"]["podMetricsEndpoints"][0]["relabelings"]
    rule["source_labels"] = rule.pop("sourceLabels")
    rule["target_label"] = rule.pop("targetLabel")
    job = {"job_name": "shop/counter", "relabel_configs": [rule]}
    settings = {"rule_files": ["alerts.yaml"], "scrape_configs": [job]}
    prometheus = start_prometheus(settings, yaml.safe_load(ALERTS.read_text()))

    node = start_process()
    prometheus.set_targets([node.client.address], **make_pod_labels("shop"))
    wait_until(lambda: prometheus.query("counter_build_info"))
    prometheus.wait_for_alerts(set())

    node.kill()
    prometheus.wait_for_alerts({("CounterNodeDown", "counter:shop")})


def test_the_rule_that_drops_pods_spares_other_namespaces(start_process, start_prometheus):
    relabeling = read_example("in another namespace:") + read_example("relabel_configs with:")
    job = {"job_name": "kubernetes-pods", "relabel_configs": relabeling}
    settings = {"rule_files": ["alerts.yaml"], "scrape_configs": [job]}
    prometheus = start_prometheus(settings, yaml.safe_load(ALERTS.read_text()))
    address = start_process().client.address

    prometheus.set_targets([address], **make_pod_labels("shop-test"))
    wait_until(lambda: prometheus.query('up{job="counter:shop-test"}'))

    prometheus.set_targets([address], **make_pod_labels("shop"))
    wait_until(lambda: not prometheus.query("up"))


def test_the_advised_rule_reports_a_cluster_that_was_never_scraped(start_process, start_prometheus):
    settings = {"rule_files": ["clusters.yaml"], "scrape_configs": [{"job_name": "counter:shop"}]}
    prometheus = start_prometheus(settings, read_example("in a rule file of your own:"))
    prometheus.set_targets([start_process().client.address])
    prometheus.wait_for_alerts({("CounterClusterMissing", "counter:billing")})


def test_the_supplied_alerts_watch_pods_with_tls(start_process, start_prometheus, tmp_path):
    """The certificate is that of the guide to containers, which names no pod."""
    for arguments in ["authority"], ["node", "DNS:counter,DNS:localhost"]:
        run_program(PROJECT / "deploy/certificates", *arguments, cwd=tmp_path)
    options = ["--tls-cert", tmp_path / "node.crt", "--tls-key", tmp_path / "node.key"]
    node = start_process(*options, scheme="https")

    jobs = read_example("For the namespace `shop`:")
    settings = {"rule_files": ["alerts.yaml"], "scrape_configs": jobs}
    jobs[0].pop("scrape_interval")
    prometheus = start_prometheus(settings, yaml.safe_load(ALERTS.read_text()))
    prometheus.set_targets([node.client.address])
    wait_until(lambda: prometheus.query("counter_build_info"))
    prometheus.wait_for_alerts(set())

    node.kill()
    prometheus.wait_for_alerts({("CounterNodeDown", "counter:shop")})
