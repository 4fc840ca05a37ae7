"""GET /counts?format=prometheus, and the guide's configuration in a real Prometheus."""

import re
import subprocess
from pathlib import Path

import pytest
import requests
import yaml
from prometheus_client.parser import text_string_to_metric_families

from counter.api.reports import listings
from tests.api.callers import bearer
from tests.guides import find_free_ports
from tests.helpers import UNREACHABLE, get_problem, require_program, wait_until, write_private

GUIDE = Path(__file__).parents[3] / "docs/guides/prometheus.md"
TOKENS = "write writer\nread scraper spend/\n"
WRITER, SCRAPER = bearer("writer"), bearer("scraper")
SCRAPE = "/counts?format=prometheus"


@pytest.fixture
def node(clock, start_with_tokens):
    node = start_with_tokens(TOKENS)
    counts = {
        "spend/acme/search@1d": [["2027-01-14", 50], [None, 900]],
        "spend/acme/video@1d": -7,
        'spend/a"b\\c é/video@1d': 3,
        "spend/idle/video@1d": [["2027-01-01", 1]],
        "secret": 1,
    }
    assert node.post("/increments", json=counts, headers=WRITER).ok
    return node


@pytest.mark.parametrize(
    "query", ["", "&last=1&window=1d", "&match=spend/*/video", "&by=2&last=7", "&prefix=spend/no/"]
)
def test_a_scrape_has_the_counts_of_a_listing(node, query):
    [family] = text_string_to_metric_families(node.get(SCRAPE + query, headers=SCRAPER).text)
    assert (family.name, family.type) == ("counter_value", "gauge")
    counts = {sample.labels["name"]: sample.value for sample in family.samples}
    assert counts == node.get(f"/counts?format=json{query}", headers=SCRAPER).json()["counts"]


def test_a_scrape_needs_a_token_that_may_list_the_counters(node):
    assert node.get(SCRAPE).status_code == 401
    assert node.get(f"{SCRAPE}&prefix=secret", headers=SCRAPER).status_code == 403


@pytest.mark.parametrize("query, status", [("", 400), ("&last=1", 200), ("&by=3", 200)])
def test_a_scrape_fails_instead_of_leaving_out_matches(node, monkeypatch, query, status):
    monkeypatch.setattr(listings, "MAX_SERIES", 3)
    assert node.get(SCRAPE + query, headers=SCRAPER).status_code == status


@pytest.mark.parametrize("parameter", ["limit=1", "start=a", "order=value", "name=spend/a"])
def test_a_scrape_has_no_pages(node, parameter):
    assert node.get(f"{SCRAPE}&{parameter}", headers=SCRAPER).status_code == 400


def test_a_joining_node_reports_no_counts(start_node):
    joining = start_node(peers=(UNREACHABLE,), join_timeout=600)
    assert get_problem(joining.get(SCRAPE)) == (503, "not-ready")


def write_guides_configuration(folder, addresses):
    """Write the guide's two files, with these targets and with shorter intervals."""
    settings, rules = map(yaml.safe_load, re.findall(r"```yaml\n(.*?)```", GUIDE.read_text(), re.S))
    settings["global"] = {"evaluation_interval": "1s"}
    [job] = settings["scrape_configs"]
    job.update(static_configs=[{"targets": addresses}], scrape_interval="1s")
    (folder / "prometheus.yml").write_text(yaml.dump(settings))
    (folder / settings["rule_files"][0]).write_text(yaml.dump(rules))
    (folder / job["authorization"]["credentials_file"]).write_text("scraper")


@pytest.mark.heavy
def test_the_guides_alert_fires_once_also_while_a_node_is_down(start_process, tmp_path):
    options = ["--token-file", write_private(tmp_path / "tokens", TOKENS)]
    options += ["--secret-file", write_private(tmp_path / "secret", "s" * 32)]
    first = start_process(*options)
    nodes = [first, *(start_process(*options, "--peers", first.client.address) for _ in range(2))]
    wait_until(lambda: all(node.client.get("/readyz").ok for node in nodes))
    spend = {"spend/acme@1d": 45_000, "spend/bolt@1d": 44_999}
    assert first.client.post("/increments?acks=3", json=spend, headers=WRITER).ok

    write_guides_configuration(tmp_path, [node.client.address for node in nodes])
    [port] = find_free_ports(1)
    command = [require_program("prometheus"), f"--web.listen-address=127.0.0.1:{port}"]
    command += ["--config.file=prometheus.yml", "--storage.tsdb.path=data"]

    def query(expression):
        """Return the labels of each series, or [] while Prometheus is starting."""
        try:
            url = f"http://127.0.0.1:{port}/api/v1/query"
            response = requests.get(url, params={"query": expression})
        except requests.ConnectionError:
            return []
        return [each["metric"] for each in response.json()["data"]["result"]] if response.ok else []

    def list_budget_alerts():
        return [each["name"] for each in query('ALERTS{name!="", alertstate="firing"}')]

    with subprocess.Popen(command, cwd=tmp_path, stderr=subprocess.DEVNULL) as prometheus:
        try:
            wait_until(lambda: len(query("counter_value")) == 6)
            assert wait_until(list_budget_alerts) == ["spend/acme@1d"]

            first.kill()
            [alert] = wait_until(lambda: query('ALERTS{instance!=""}'))
            assert alert["instance"] == first.client.address
            assert list_budget_alerts() == ["spend/acme@1d"]
        finally:
            prometheus.kill()
