"""The files in deploy/. Heavy tests validate them with the tools that consume them."""

import importlib
import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from counter.config import find_unknown_variables, parse_arguments
from counter.node import startup_checks
from counter_server import ROUTES
from tests.container_clusters.shell import read_patch_without_tokens
from tests.helpers import PROGRAM, run_program

PROJECT = Path(__file__).parents[2]
DEPLOY = PROJECT / "deploy"
OVERLAYS = ["base", "tls"]
COMPOSE_FILES = ["compose.yaml", "compose.tls.yaml"]


def read_yaml(name):
    return yaml.safe_load((DEPLOY / name).read_text())


# Node options.


def read_pod_template():
    documents = yaml.safe_load_all((DEPLOY / "kubernetes/base/nodes.yaml").read_text())
    stateful_set = next(document for document in documents if document["kind"] == "StatefulSet")
    return stateful_set["spec"]["template"]


def read_pod_options(overlay):
    """Return the variables in base/nodes.yaml, and those that the overlays add to them."""
    if overlay == "base":
        return read_pod_template()["spec"]["containers"][0]["env"]
    layer = read_yaml(f"kubernetes/{overlay}/kustomization.yaml")
    parent_overlay = layer["resources"][0].removeprefix("../")
    changes = yaml.safe_load(layer["patches"][0]["patch"])
    added = [change["value"] for change in changes if change["path"].endswith("/env/-")]
    return read_pod_options(parent_overlay) + added


def list_nodes():
    """Return {name: (arguments, environment)} for all nodes in deploy/."""
    unit = (DEPLOY / "counter-server.service").read_text()
    nodes = {"unit": ([], dict(re.findall(r"^# +(COUNTER_\w+)=(.+)", unit, re.MULTILINE)))}
    for overlay in OVERLAYS:
        nodes[overlay] = [], {each["name"]: each["value"] for each in read_pod_options(overlay)}
    base = read_yaml("compose.yaml")["services"]
    for name in COMPOSE_FILES:
        for service, fields in read_yaml(name)["services"].items():
            nodes[f"{name} {service}"] = [], base[service]["environment"] | fields["environment"]
    return nodes


@pytest.mark.parametrize("name", list_nodes())
def test_manifest_options_are_valid(name, monkeypatch):
    arguments, environment = list_nodes()[name]
    for variable, value in environment.items():
        monkeypatch.setenv(variable, value)
    config = parse_arguments(arguments)
    startup_checks.check_variables(environment, arguments)
    startup_checks.check(config)
    assert find_unknown_variables(environment) == {}
    assert config.host == "::"
    assert config.peers
    assert config.data
    for option in config.tls_cert, config.tls_key, config.tls_ca:
        assert bool(option) == ("tls" in name)
    assert config.secret_file
    assert config.token_file
    assert not config.insecure


def test_the_units_sandbox_lets_the_node_write_its_data_file():
    unit = (DEPLOY / "counter-server.service").read_text()
    [directory] = re.findall("^StateDirectory=(.*)", unit, re.MULTILINE)
    _, environment = list_nodes()["unit"]
    assert Path(environment["COUNTER_DATA"]).parent == Path("/var/lib", directory)


@pytest.mark.parametrize("name", COMPOSE_FILES)
def test_compose_mounts_the_files_that_its_options_name(name):
    defined = read_yaml("compose.yaml")["secrets"] | read_yaml(name)["secrets"]
    for service, fields in read_yaml(name)["services"].items():
        _, environment = list_nodes()[f"{name} {service}"]
        named = re.findall(r"/run/secrets/(\S+)", " ".join(environment.values()))
        assert set(named) == set(fields["secrets"]) == set(defined)


def test_the_tls_overlay_is_invalid_without_the_tokens_of_compose_yaml():
    """Beside an edited compose.yaml without tokens, it would otherwise start open nodes."""
    overlay = read_yaml("compose.tls.yaml")
    assert "tokens" not in overlay["secrets"]
    assert all("tokens" in service["secrets"] for service in overlay["services"].values())


def test_compose_publishes_its_ports_only_on_loopback():
    for service in read_yaml("compose.yaml")["services"].values():
        assert all(port.startswith("127.0.0.1:") for port in service["ports"])


def test_the_pod_monitor_selects_the_pods_and_their_port():
    monitor = read_yaml("kubernetes/pod-monitor.yaml")["spec"]
    pod = read_pod_template()
    [endpoint] = monitor["podMetricsEndpoints"]
    [port] = pod["spec"]["containers"][0]["ports"]
    assert monitor["selector"]["matchLabels"] == pod["metadata"]["labels"]
    assert endpoint["port"] == port["name"]


def test_systemctl_start_waits_until_the_node_is_ready_or_has_exited(start_process, monkeypatch):
    unit = (DEPLOY / "counter-server.service").read_text().replace("\\\n", " ")
    [command] = re.findall("^ExecStartPost=-(.*)", unit, re.MULTILINE)
    installed = "/opt/counter-server/bin/counter-server"
    ours = shlex.join([sys.executable, str(PROGRAM)])
    arguments = [word.replace(installed, ours) for word in shlex.split(command)]
    node = start_process()
    monkeypatch.setenv("MAINPID", str(node.process.pid))
    monkeypatch.setenv("COUNTER_PORT", node.client.address.rpartition(":")[2])

    assert '"ready"' in run_program(*arguments)
    node.kill()
    assert '"ready"' not in run_program(*arguments)  # A timeout would be a failure.


def test_no_instructions_start_a_second_nginx():
    """It would take over the pid file and the temporary folders of a site's nginx."""
    files = [DEPLOY / "nginx.conf", PROJECT / "README.md", *PROJECT.glob("docs/**/*.md")]
    assert [file.name for file in files if "nginx -c" in file.read_text("utf-8")] == []


# External validators.


@pytest.mark.heavy
@pytest.mark.parametrize("overlay", OVERLAYS)
def test_kubernetes_accepts_an_overlay(overlay):
    import kubernetes_validate

    built = run_program("kubectl", "kustomize", DEPLOY / "kubernetes" / overlay)
    resources = {}
    for resource in yaml.safe_load_all(built):
        kubernetes_validate.validate(resource, "1.33", strict=True)
        resources[resource["kind"]] = resource
    (container,) = resources["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    assert container["env"] == read_pod_options(overlay)


@pytest.mark.heavy
def test_the_guides_patch_without_tokens_changes_only_them(tmp_path):
    shutil.copytree(DEPLOY / "kubernetes", tmp_path / "kubernetes")
    kustomization = "resources: [kubernetes/base]\n" + read_patch_without_tokens()
    (tmp_path / "kustomization.yaml").write_text(kustomization)
    built = run_program("kubectl", "kustomize", tmp_path)
    [pods] = [each for each in yaml.safe_load_all(built) if each["kind"] == "StatefulSet"]
    [container] = pods["spec"]["template"]["spec"]["containers"]
    base = read_pod_options("base")
    removed = [option["name"] for option in base if option not in container["env"]]
    added = [option for option in container["env"] if option not in base]
    assert removed == ["COUNTER_TOKEN_FILE"]
    assert added == [{"name": "COUNTER_INSECURE", "value": "true"}]


@pytest.mark.heavy
def test_systemd_accepts_the_unit(tmp_path):
    unit = (DEPLOY / "counter-server.service").read_text()
    path = tmp_path / "counter-server.service"
    path.write_text(unit.replace("/opt/counter-server/bin/counter-server", sys.executable))
    assert str(path) not in run_program("systemd-analyze", "verify", "--man=no", path)
    run_program("systemd-analyze", "security", "--offline=yes", "--threshold=20", path)


@pytest.mark.heavy
@pytest.mark.parametrize("name", COMPOSE_FILES)
def test_compose_accepts_its_files(name):
    importlib.import_module("check_jsonschema")  # skips the test if it is missing
    schema = ["--builtin-schema", "vendor.compose-spec"]
    run_program(sys.executable, "-m", "check_jsonschema", *schema, DEPLOY / name)


# The image. These tests follow the Dockerfile's steps without Docker.


def read_instruction(name):
    """Return a Dockerfile instruction as one line."""
    text = (DEPLOY / "Dockerfile").read_text().replace("\\\n", "")
    return re.search(f"^{name} (.+)$", text, re.MULTILINE)[1]


@pytest.fixture(scope="module")
def environment(tmp_path_factory):
    """Return the environment for programs that use the packages in the image."""
    context = tmp_path_factory.mktemp("context")
    for line in (PROJECT / ".dockerignore").read_text().splitlines():
        if line.startswith("!"):  # The file excludes everything, then lists what to include.
            for path in PROJECT.glob(line.removeprefix("!")):
                run_program(
                    "cp", "-r", "--parents", path.relative_to(PROJECT), context, cwd=PROJECT
                )
    packages = tmp_path_factory.mktemp("packages")
    options = ["--no-deps", "--target", packages]
    run_program(sys.executable, "-m", "pip", "install", *options, context)
    search_path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    return {**os.environ, "PATH": search_path, "PYTHONPATH": str(packages)}


@pytest.fixture
def start_container(environment, tmp_path):
    """Return a function that runs the entry point as PID 1 and returns (process, host PID)."""
    processes = []

    def start_container(*options):
        new_namespace = "unshare --map-root-user --pid --fork --kill-child --mount-proc"
        entry_point = json.loads(read_instruction("ENTRYPOINT"))
        command = [*new_namespace.split(), *entry_point, *options]
        process = subprocess.Popen(command, env=environment, cwd=tmp_path)
        processes.append(process)
        children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
        while not children.read_text():
            assert process.poll() is None
        pid = int(children.read_text())
        while "python" not in Path(f"/proc/{pid}/comm").read_text():
            assert process.poll() is None
        return process, pid

    yield start_container
    for process in processes:
        process.kill()
        process.wait()


@pytest.mark.heavy
def test_container_with_tls_is_healthy(start_container, environment, tmp_path):
    new_key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "key"]
    run_program(
        "openssl", "req", "-x509", "-subj", "/CN=node1", *new_key, "-out", "crt", cwd=tmp_path
    )
    with socket.create_server(("127.0.0.1", 0)) as server:
        _, port = server.getsockname()
    _, pid = start_container("--port", str(port), "--tls-cert", "crt", "--tls-key", "key")
    _, _, check = read_instruction("HEALTHCHECK").partition(" CMD ")
    check = check.replace("/proc/1/", f"/proc/{pid}/").replace(" check ", " check --wait 60 ")
    output = run_program("sh", "-c", check, env=environment, cwd=tmp_path)
    assert output == '{"status": "ready", "alone": true}\n'


@pytest.mark.heavy
def test_container_exits_on_sigterm_during_start_up(start_container):
    process, pid = start_container("--port", "0")
    os.kill(pid, signal.SIGTERM)
    assert process.wait(60) == 0


# Alerts and the dashboard.

# The series that should trigger each alert, in promtool's notation at one sample a minute.
FAULTS = {
    "CounterNodeDown": {"up": "0x20"},
    "CounterNodesMissing": {"up": "1x13 stale"},
    "CounterNodeRestarts": {"process_start_time_seconds": "0+60x20"},
    "CounterNodesSeparated": {
        'up{instance="other"}': "1x20",
        'counter_peers{state="active"}': "0x20",
    },
    "CounterPeerDead": {'counter_peer_dead_seconds{address="other"}': "0+60x20"},
    "CounterPeerBlocksRequests": {
        'counter_peer_dead_seconds{address="other"}': "_x15 0+60x5",
        'counter_http_requests_total{route="/increments",status="504"}': "_x16 1x4",
    },
    "CounterIncrementsUnconfirmed": {
        'counter_peer_unconfirmed_increments{address="other"}': "5x20"
    },
    "CounterSyncsFail": {"counter_syncs_failed_total": "0+1x20"},
    "CounterMessagesRefused": {
        'counter_http_requests_total{route="/internal/heartbeat",status="403"}': "1+60x20"
    },
    "CounterRequestsFail": {
        'counter_http_requests_total{route="/increments",status="507"}': "_x13 1x7"
    },
    "CounterOverloaded": {
        "counter_writes_shed_total": "0+60x20",
        'counter_http_requests_total{route="/events",status="503"}': "0+60x20",
    },
    "CounterKeyConflict": {"counter_key_conflicts_total": "0x10 1x10"},
    "CounterDataNotSaved": {"counter_data_ok": "0x20"},
    "CounterClocksDiffer": {'counter_peer_clock_skew_seconds{address="other"}': "-60x20"},
    "CounterLimitNear": {"counter_counters_in_use": "9x20", "counter_counters_limit": "10x20"},
}


def make_alert_test(alert, faults, job="counter"):
    """Return a promtool test in which `faults` trigger exactly this alert."""
    series = []
    for name, values in ({"up": "1x20"} | faults).items():
        metric, _, labels = name.removesuffix("}").partition("{")
        series.append({"series": f'{metric}{{job="{job}",{labels}}}', "values": values})
    firing = {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": "16m",
        "exp_samples": [{"labels": f'{{alertname="{alert}"}}', "value": 1}],
    }
    return {"interval": "1m", "input_series": series, "promql_expr_test": [firing]}


def run_alert_tests(tests, folder):
    path = folder / "tests.yaml"
    path.write_text(json.dumps({"rule_files": [str(DEPLOY / "alerts.yaml")], "tests": tests}))
    run_program("promtool", "test", "rules", path)


@pytest.mark.heavy
def test_each_alert_fires_for_its_fault(tmp_path):
    rules = read_yaml("alerts.yaml")["groups"][0]["rules"]
    assert [rule["alert"] for rule in rules] == list(FAULTS)
    run_alert_tests([make_alert_test(alert, faults) for alert, faults in FAULTS.items()], tmp_path)


@pytest.mark.heavy
def test_each_alert_fires_only_for_the_faulty_one_of_two_clusters(tmp_path):
    healthy = {'up{instance="other"}': "1x20", 'counter_peers{state="active"}': "1x20"}
    neighbor = make_alert_test(None, healthy, job="counter:limits")["input_series"]
    tests = []
    for alert, faults in FAULTS.items():
        test = make_alert_test(alert, faults, job="counter:billing")
        test["input_series"] += neighbor
        about_neighbor = {"expr": 'ALERTS{job!="counter:billing"}', "eval_time": "16m"}
        test["promql_expr_test"].append(about_neighbor | {"exp_samples": []})
        tests.append(test)
    run_alert_tests(tests, tmp_path)


def make_cluster_test(alert, targets, peers):
    """Return a promtool test in which each target, given by its labels, has this many peers."""
    series = {}
    for labels in targets:
        series[f"up{{{labels}}}"] = "1x20"
        series[f'counter_peers{{{labels},state="active"}}'] = f"{peers}x20"
    return make_alert_test(alert, series | {"up": "_"})


def check_that_three_nodes_are_counted(targets, tmp_path):
    """Check that no alert fires if each target has two peers, and one fires for each with one."""
    healthy = make_cluster_test(None, targets, peers=2)
    healthy["promql_expr_test"][0]["exp_samples"] = []
    separated = make_cluster_test("CounterNodesSeparated", targets, peers=1)
    separated["promql_expr_test"][0]["exp_samples"][0]["value"] = len(targets)
    run_alert_tests([healthy, separated], tmp_path)


@pytest.mark.heavy
@pytest.mark.parametrize(
    "scrapes",
    [
        ['instance="ip-N",pod="N",service="counter"', 'instance="ip-N",pod="N",service="nodes"'],
        ['instance="ip-N",pod="N"', 'instance="ip-N",kubernetes_pod_name="N"'],
        ['instance="ip-N",pod="N",namespace="a"', 'instance="ip-N",pod="N",kubernetes_ns="a"'],
        ['instance="host",pod="N"'],
        ['instance="10.0.0.N",pod="N"', 'instance="[fd00::N]",pod="N"'],
        ['instance="10.0.0.N",pod="N"', 'instance="10.1.0.N",pod="N"'],
        ['instance="ip-N",pod="counter-0",namespace="N"'],
        ['instance="ip-N",pod="counter-0",cluster="N"'],
    ],
    ids=[
        "both Services",
        "two kinds of discovery",
        "only one target has the namespace",
        "instance names the machine",
        "dual stack",
        "two networks",
        "three namespaces",
        "three Kubernetes clusters",
    ],
)
def test_each_of_three_pods_counts_as_one_node(tmp_path, scrapes):
    targets = [labels.replace("N", pod) for labels in scrapes for pod in "012"]
    check_that_three_nodes_are_counted(targets, tmp_path)


@pytest.mark.heavy
def test_nodes_outside_kubernetes_are_counted_beside_pods(tmp_path):
    pod = ['instance="10.0.0.1",pod="a"', 'instance="[fd00::1]",pod="a"']
    check_that_three_nodes_are_counted([*pod, 'instance="box1"', 'instance="box2"'], tmp_path)


@pytest.mark.heavy
@pytest.mark.parametrize("starts, is_firing", [((10.5, 10.5), False), ((10.5, 10.7), True)])
def test_start_times_tell_two_pods_of_one_name_from_a_pod_with_two_addresses(
    tmp_path, starts, is_firing
):
    targets = ['instance="a",pod="counter-0"', 'instance="b",pod="counter-0"']
    test = make_cluster_test("CounterNodesSeparated", targets, peers=0)
    for labels, start in zip(targets, starts, strict=True):
        series = f'process_start_time_seconds{{job="counter",{labels}}}'
        test["input_series"].append({"series": series, "values": f"{start}x20"})
    alerts = [{"labels": '{alertname="CounterNodesSeparated"}', "value": 2}]
    test["promql_expr_test"][0]["exp_samples"] = alerts if is_firing else []
    run_alert_tests([test], tmp_path)


@pytest.mark.heavy
def test_the_start_time_of_a_node_that_is_down_does_not_count(tmp_path):
    """If Prometheus restarts while a node dies, nothing marks that node's metrics as stale."""
    test = make_cluster_test(None, ['instance="a"'], peers=0)
    test["promql_expr_test"][0]["exp_samples"] = []
    test["input_series"] += [
        {"series": 'process_start_time_seconds{job="counter",instance="a"}', "values": "1x20"},
        {"series": 'process_start_time_seconds{job="counter",instance="b"}', "values": "2x20"},
    ]
    run_alert_tests([test], tmp_path)


@pytest.mark.heavy
def test_every_alert_keeps_the_namespace_of_its_targets(tmp_path):
    """The Prometheus Operator routes an alert to a namespace's receivers only by that label."""
    tests = []
    for alert, faults in FAULTS.items():
        test = make_alert_test(alert, faults)
        for series in test["input_series"]:
            series["series"] = series["series"].replace("{", '{namespace="shop",')
        [firing] = test["promql_expr_test"]
        firing["expr"] = firing["expr"].replace("{", '{namespace="shop",')
        tests.append(test)
    run_alert_tests(tests, tmp_path)


@pytest.mark.heavy
def test_a_dead_peer_is_urgent_if_requests_fail_in_another_namespace(tmp_path):
    faults = {
        'counter_peer_dead_seconds{namespace="a",address="other"}': "_x15 0+60x5",
        'counter_http_requests_total{namespace="b",status="504"}': "_x16 1x4",
    }
    run_alert_tests([make_alert_test("CounterPeerBlocksRequests", faults)], tmp_path)


@pytest.mark.heavy
@pytest.mark.parametrize("job", ["counter", "counter:billing"])
def test_the_only_cluster_is_missed_by_one_alert_for_good(tmp_path, job):
    test = make_alert_test("CounterNodesMissing", {"up": "1x5 stale"}, job=job)
    [firing] = test["promql_expr_test"]
    test["promql_expr_test"].append(firing | {"eval_time": "3h"})
    run_alert_tests([test], tmp_path)


@pytest.mark.heavy
@pytest.mark.parametrize("job", ["counter", "counter:shop"])
def test_a_cluster_in_a_namespace_is_missed_by_one_alert_and_without_a_gap(tmp_path, job):
    faults = {'up{namespace="shop"}': "1x5 stale", "up": "_"}
    test = make_alert_test("CounterNodesMissing", faults, job=job)
    firing = 'group(ALERTS{alertname="CounterNodesMissing",alertstate="firing"})'
    test["promql_expr_test"] += [
        {"expr": firing, "eval_time": f"{minute}m", "exp_samples": [{"value": 1}]}
        for minute in range(55, 75)
    ]
    run_alert_tests([test], tmp_path)


@pytest.mark.heavy
def test_overload_is_reported_at_the_advised_interval_although_some_scrapes_fail(tmp_path):
    """A failed scrape must leave two samples in rate()'s range, or it restarts the rule's `for`."""
    [seconds] = re.findall(r"Scrape at least every (\d+)s", (DEPLOY / "alerts.yaml").read_text())
    samples = " ".join("stale" if scrape % 6 == 5 else str(scrape) for scrape in range(80))
    test = make_alert_test(
        "CounterOverloaded", {"up": "1x80", "counter_writes_shed_total": samples}
    )
    run_alert_tests([test | {"interval": f"{seconds}s"}], tmp_path)


@pytest.mark.heavy
def test_the_job_counter_is_missed_although_another_cluster_remains(tmp_path):
    test = make_alert_test("CounterNodesMissing", {"up": "1x5 stale"})
    test["input_series"] += make_alert_test(None, {}, job="counter:limits")["input_series"]
    run_alert_tests([test], tmp_path)


@pytest.mark.heavy
@pytest.mark.parametrize(
    "faults",
    [
        {'counter_writes_skipped_total{status="507"}': "0x12 1x8"},
        {
            'counter_http_requests_total{route="/events",status="503"}': "0+60x20",
            "counter_writes_shed_total": "0x20",
        },
        {
            'counter_http_requests_total{route="/count[/NAME]",status="503"}': "0+60x20",
            "counter_writes_shed_total": "0x12 0+60x8",
        },
    ],
    ids=["event at a full node", "503 without shedding", "503 beside brief shedding"],
)
def test_other_failures_than_shedding_fire_their_alert(tmp_path, faults):
    run_alert_tests([make_alert_test("CounterRequestsFail", faults)], tmp_path)


@pytest.mark.heavy
def test_no_alert_fires_for_a_busy_node_a_restart_or_an_old_error(tmp_path):
    test = make_alert_test(
        None,
        {
            'counter_peer_unconfirmed_increments{address="other"}': " ".join(["5 9 7"] * 7),
            "counter_syncs_failed_total": "0x12 3x8",  # a peer has crashed
            'counter_http_requests_total{route="/internal/sync",status="409"}': "1x12 3x8",
            'counter_http_requests_total{route="/increments",status="503"}': "_x12 5 9x8",
            'counter_http_requests_total{route="/increments",status="507"}': "1x20",
        },
    )
    test["promql_expr_test"][0]["exp_samples"] = []
    run_alert_tests([test], tmp_path)


@pytest.mark.heavy
def test_no_alert_fires_for_a_peer_that_has_been_retired(tmp_path):
    """The peer's last samples stay in the rule's range for five minutes after it has left."""
    test = make_alert_test(
        None, {'counter_peer_unconfirmed_increments{address="other"}': "_x10 5x2 stale"}
    )
    test["promql_expr_test"][0]["exp_samples"] = []
    run_alert_tests([test], tmp_path)


@pytest.mark.heavy
@pytest.mark.parametrize("up", ["1x13 0", "1x14"], ids=["scrape fails", "peer is briefly dead"])
def test_a_stuck_peer_fires_its_alert_although_its_series_has_gaps(tmp_path, up):
    faults = {
        'counter_peer_unconfirmed_increments{address="other"}': " ".join(["5x13 stale"] * 5),
        "up": " ".join([up] * 5),
    }
    test = make_alert_test("CounterIncrementsUnconfirmed", faults) | {"interval": "15s"}
    run_alert_tests([test], tmp_path)


def test_alerts_advise_a_restart_only_for_a_peer_that_is_down():
    summaries = [
        rule["annotations"]["summary"] for rule in read_yaml("alerts.yaml")["groups"][0]["rules"]
    ]
    advice = [summary for summary in summaries if "Restart" in summary]
    assert len(advice) == 2
    assert all("if it is down" in summary for summary in advice)


def list_panel_expressions():
    panels = json.loads((DEPLOY / "grafana-dashboard.json").read_text())["panels"]
    return [target["expr"] for panel in panels for target in panel["targets"]]


@pytest.mark.heavy
def test_grafana_queries_are_valid(tmp_path):
    rules = []
    for number, expression in enumerate(list_panel_expressions()):
        expression = expression.replace("$__rate_interval", "1m")
        rules.append({"record": f"panel:{number}", "expr": expression})
    path = tmp_path / "rules.yaml"
    path.write_text(json.dumps({"groups": [{"name": "panels", "rules": rules}]}))
    run_program("promtool", "check", "rules", path)


@pytest.mark.heavy
def test_panels_add_up_a_pod_once_although_it_is_scraped_twice(tmp_path):
    metrics = [
        'counter_http_requests_total{route="/increments",status="200",',
        'counter_http_requests_total{route="/increments",status="202",',
        'counter_http_requests_total{route="/increments",status="507",',
        'counter_http_requests_total{route="/internal/sync",status="403",',
        "counter_replays_total{",
    ]
    # The job `once` scrapes two pods through one Service, and the job `twice` through both.
    scrapes = [("once", "counter"), ("twice", "counter"), ("twice", "counter-nodes")]
    series = [
        {"series": f'{metric}job="{job}",service="{service}",instance="{pod}"}}', "values": "0+6x9"}
        for metric in metrics
        for job, service in scrapes
        for pod in "ab"
    ]
    checks = []
    for expression in list_panel_expressions():
        if expression.startswith("sum"):
            total = f"sum({expression})".replace("$__rate_interval", "5m")
            ratio = f"{total.replace('$job', 'twice')} / {total.replace('$job', 'once')}"
            checks.append({"expr": ratio, "eval_time": "9m", "exp_samples": [{"value": 1}]})
    assert checks
    test = {"interval": "1m", "input_series": series, "promql_expr_test": checks}
    run_alert_tests([test], tmp_path)


@pytest.mark.heavy
def test_panels_of_the_whole_cluster_add_up_each_node_once(tmp_path):
    targets = [
        'instance="10.0.0.1",namespace="a",pod="counter-0"',
        'instance="[fd00::1]",namespace="a",pod="counter-0"',
        'instance="10.0.0.2",namespace="b",pod="counter-0"',
        'instance="10.0.0.2",kubernetes_ns="b",pod="counter-0"',
        'instance="box1"',
        'instance="box2"',
    ]
    series = [
        {"series": f'{metric}{{job="counter",{labels}}}', "values": "0+60x9"}
        for metric in ("counter_http_requests_total", "counter_replays_total")
        for labels in targets
    ]
    checks = []
    for expression in list_panel_expressions():
        if expression.startswith(("sum(", "sum by (route)")):
            total = expression.replace("$__rate_interval", "5m").replace("$job", "counter")
            checks.append({"expr": total, "eval_time": "9m", "exp_samples": [{"value": 4}]})
    assert len(checks) == 2
    test = {"interval": "1m", "input_series": series, "promql_expr_test": checks}
    run_alert_tests([test], tmp_path)


def test_alerts_and_panels_use_existing_metrics(start_node, tmp_path):
    metrics = start_node(data=str(tmp_path / "data")).get("/metrics").text
    text = (DEPLOY / "alerts.yaml").read_text() + "\n".join(list_panel_expressions())
    names = set(re.findall(r"\b(?:counter|process)_[a-z_]+", text))
    assert len(names) > 15
    for name in names:
        assert f"# TYPE {name.removesuffix('_bucket')} " in metrics


def test_panel_of_writes_selects_the_routes_that_write():
    pattern = re.search('route=~"(.+?)"', list_panel_expressions()[0])[1]
    selected = {route.path for route in ROUTES if re.fullmatch(pattern, route.path)}
    assert selected == {"/increment[/NAME]", "/increments", "/events", "/reset[/NAME]"}
