"""The guide's commands for Docker Compose, and the alerts that Prometheus raises meanwhile."""

import json
import os
import signal
import time

import pytest
import requests

from tests.container_clusters.shell import DATED_BACKUP, break_command, wait_until
from tests.container_clusters.traffic import KINDS

ADDRESSES = ["localhost:8080", "localhost:8081", "localhost:8082"]
NODES = ["node1", "node2", "node3"]
PROMETHEUS = "localhost:9090"
SCRAPE_INTERVAL_S = 15
STATUS = "docker compose exec --env COUNTER_TOKEN node1 counter status"


@pytest.fixture(scope="module")
def urls(shell, start_docker):
    start_docker()
    shell.follow("Start with Compose")
    return [f"http://{address}" for address in ADDRESSES]


@pytest.fixture(scope="module")
def query(urls, shell, start_daemon, logs):
    """A function that evaluates PromQL in a Prometheus with the alerts, which scrapes the nodes."""
    job = {
        "job_name": "counter",
        "scrape_interval": f"{SCRAPE_INTERVAL_S}s",
        "static_configs": [{"targets": ADDRESSES}],
    }
    config = {"rule_files": [str(shell.folder / "alerts.yaml")], "scrape_configs": [job]}
    (logs / "prometheus.yaml").write_text(json.dumps(config))
    options = [f"--config.file={logs}/prometheus.yaml", "--storage.tsdb.path=/var/lib/metrics"]
    start_daemon("prometheus", *options, f"--web.listen-address={PROMETHEUS}")

    def query(expression):
        try:
            response = requests.get(f"http://{PROMETHEUS}/api/v1/query", {"query": expression})
            return [series["metric"] for series in response.json()["data"]["result"]]
        except requests.RequestException:
            return []  # Prometheus is still starting.

    wait_until(lambda: len(query("up == 1")) == len(ADDRESSES))
    return query


@pytest.fixture
def http(shell):
    """A session that sends the operator's token."""
    with requests.Session() as session:
        session.headers.update(shell.get_token_options()["headers"], Connection="close")
        yield session


def inspect(shell, node, field):
    return shell.run(f"docker inspect --format '{{{{.{field}}}}}' counter-{node}-1").strip()


def test_every_node_refuses_a_request_without_a_token(urls):
    assert [requests.get(f"{url}/count").status_code for url in urls] == [401] * len(NODES)


@pytest.mark.parametrize("step", ["docker compose build", "docker compose up"])
def test_a_failed_upgrade_does_not_report_the_old_nodes_as_ready(shell, urls, step):
    result = shell.paste("Upgrade with Compose", {step: "false"})
    assert result.returncode != 0
    assert '"alone": false' not in result.stdout


def test_an_upgrade_loses_nothing_and_fires_no_alert(shell, query, traffic):
    old_images = {inspect(shell, node, "Image") for node in NODES}
    shell.check_out_new_version()
    shell.follow("Upgrade with Compose")
    upgraded_at = time.time()
    traffic.finish()
    assert not old_images & {inspect(shell, node, "Image") for node in NODES}

    # Once no alert is even pending, although the restarts have been scraped, none can fire.
    wait_until(lambda: query(f"min(timestamp(up)) > {upgraded_at + 3 * SCRAPE_INTERVAL_S}"))
    wait_until(lambda: not query("ALERTS"))
    assert query('count_over_time(ALERTS{alertstate="firing"}[1h])') == []


def test_a_dead_holder_of_the_mutex_token_fires_the_critical_alerts(
    shell, urls, query, traffic, record_property
):
    with traffic.with_token_at(urls[1]):
        shell.run("docker compose kill node2")  # Docker does not restart it.
    killed_at = time.monotonic()

    for alert in "CounterPeerBlocksRequests", "CounterNodeDown":
        firing = f'ALERTS{{alertname="{alert}", alertstate="firing", severity="critical"}}'
        wait_until(lambda firing=firing: query(firing))
        record_property(alert, f"{alert} after {time.monotonic() - killed_at:.0f} s")
    assert "has stopped strict writes" in shell.run(f"{STATUS} || :")

    shell.run("docker compose up --detach")
    traffic.finish()


def test_a_crashed_node_comes_back_by_itself(shell, urls, traffic):
    with traffic.with_token_at(urls[1]):
        os.kill(int(inspect(shell, "node2", "State.Pid")), signal.SIGKILL)
    traffic.finish()


def test_replacing_all_containers_at_once_loses_nothing(shell, traffic):
    shell.run("docker compose down && docker compose up --detach --build")
    traffic.finish()
    assert all(traffic.count_failures(kind) > 0 for kind in KINDS), "the nodes were never down"


def test_a_node_gets_its_counts_back_on_a_new_volume(shell, traffic):
    shell.follow("Replace a lost volume with Compose")
    traffic.finish()
    assert "creating a new data file" in shell.run("docker compose logs node2")


def test_a_backup_to_a_full_disk_fails(shell, urls):
    assert shell.paste("Back up with Compose", {DATED_BACKUP: "/dev/full"}).returncode == 1


def test_a_backup_has_the_counts(shell, urls, http, read_backup):
    http.post(f"{urls[0]}/increment/saved?amount=42&durable=true").raise_for_status()
    shell.follow("Back up with Compose", {DATED_BACKUP: "backup.db"})
    assert read_backup("saved") == 42


def list_start_times(shell):
    return [inspect(shell, node, "State.StartedAt") for node in NODES]


def test_a_damaged_backup_stops_no_node(shell, urls, http):
    start_times = list_start_times(shell)
    with shell.damaged_backup(), pytest.raises(AssertionError, match="is damaged"):
        shell.follow("Restore with Compose")
    assert list_start_times(shell) == start_times
    assert http.post(f"{urls[0]}/increment/saved?acks=3&durable=true").json()["count"] == 43


@pytest.mark.parametrize("option", ["--time-zone=Asia/Tokyo", "--cluster=other"])
def test_a_backup_with_other_options_is_not_restored(shell, urls, http, option):
    with shell.foreign_backup(option):
        result = shell.paste("Restore with Compose")
    assert result.returncode != 0
    assert "was written with" in result.stderr
    for url in urls:
        assert http.get(f"{url}/count/saved?fresh=true").json()["count"] == 43


def test_a_restore_that_fails_halfway_leaves_the_nodes_stopped(shell, urls):
    result = shell.paste("Restore with Compose", before=break_command("docker", "*node2?restore?-"))
    assert "only some volumes may have the backup" in result.stderr, result.stderr
    assert shell.run("docker compose ps --quiet") == ""


def test_a_restore_leaves_every_node_with_the_counts_of_the_backup(shell, urls, http):
    printed = shell.follow("Restore with Compose")
    shell.run(f"{STATUS} --wait 60")
    for url in urls:
        assert http.get(f"{url}/count/saved?fresh=true").json()["count"] == 42

    shell.run(printed.splitlines()[-1])  # This deletes the previous data files.
    assert "before-restore" not in shell.run("docker compose exec node1 ls /data")


def test_a_restore_works_without_any_volume(shell, urls, http):
    shell.run("docker compose down --volumes")
    shell.follow("Restore with Compose")
    shell.run(f"{STATUS} --wait 60")
    assert http.get(f"{urls[2]}/count/saved?fresh=true").json()["count"] == 42


def test_switching_on_tls_without_a_certificate_fails(shell, urls):
    assert shell.paste("Switch on TLS with Compose").returncode != 0


def test_switching_on_tls_keeps_the_counts(shell, urls, traffic):
    traffic.finish()
    shell.create_certificates("DNS:box1")
    shell.follow("Switch on TLS with Compose")
    traffic.options = shell.get_tls_options()
    for url in urls:
        assert traffic.read_counts(url.replace("http:", "https:")) == +traffic.confirmed
    assert (
        requests.get(f"https://{ADDRESSES[0]}/count", verify=traffic.options["verify"]).status_code
        == 401
    )


def test_switching_on_tls_again_keeps_the_token(shell, urls):
    options = shell.get_tls_options()
    shell.create_secret_and_token()
    result = shell.paste("Switch on TLS with Compose")
    assert shell.get_tls_options() == options
    assert result.returncode == 0, result.stderr


def test_a_token_that_an_editor_has_removed_stops_working(shell, urls):
    old_options = shell.get_tls_options()
    shell.run("echo write the-next-token-0123 >> tokens && compose/reload")
    shell.run('sed -i "/$COUNTER_TOKEN/d" tokens && OLD_TOKEN=$COUNTER_TOKEN compose/reload')
    shell.create_secret_and_token()
    for address in ADDRESSES:
        assert requests.get(f"https://{address}/count", **old_options).status_code == 401
        assert requests.get(f"https://{address}/count", **shell.get_tls_options()).ok


def test_a_restore_works_with_tls(shell, urls):
    shell.follow("Restore with Compose")
    shell.run("docker compose exec node2 counter-server check --wait 60")
    response = requests.get(f"https://{ADDRESSES[1]}/count/saved", **shell.get_tls_options())
    assert response.json()["count"] == 42
