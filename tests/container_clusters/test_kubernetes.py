"""The guide's commands for Kubernetes, and the faults that a cluster has to survive there."""

import os
import re
import signal
import subprocess
from pathlib import Path

import pytest
import requests

from tests.container_clusters.conftest import BASE_IMAGE
from tests.container_clusters.shell import DATED_BACKUP, break_command, wait_until
from tests.container_clusters.traffic import KINDS, Traffic
from tests.helpers import run_program

REGISTRY = "localhost:5000"
REGISTRY_CONFIG = f"""
version: 0.1
storage: {{filesystem: {{rootdirectory: /var/lib/registry}}}}
http: {{addr: "{REGISTRY}"}}
"""
SANDBOX_DOCKERFILE = f'FROM {BASE_IMAGE}\nENTRYPOINT ["sleep", "infinity"]\n'
COUNTER = "env COUNTER_TOKEN=$COUNTER_TOKEN counter"
REPLACE_ENV = """
patches:
  - target: {kind: StatefulSet}
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/env
        value: [{name: TZ, value: UTC}]
"""


@pytest.fixture(scope="module")
def urls(shell, start_docker, start_daemon, logs):
    """The URL of the Service, in a list."""
    (logs / "registry.yaml").write_text(REGISTRY_CONFIG)
    start_daemon("docker-registry", "serve", logs / "registry.yaml")
    # Docker only builds, and leaves the network alone.
    start_docker("--bridge=none", "--iptables=false")
    run_program("docker", "build", f"--tag={REGISTRY}/pause:1", "-", input=SANDBOX_DOCKERFILE)
    run_program("docker", "push", f"{REGISTRY}/pause:1")
    subprocess.run([Path(__file__).with_name("start-kubernetes"), logs / "kubernetes"], check=True)
    shell.environment["KUBECONFIG"] = "/run/kubeconfig"
    Path("/run/kubeconfig").write_text((logs / "kubernetes/kubeconfig").read_text())

    shell.follow("Start on Kubernetes")
    return [f"http://{get(shell, 'service/counter', '.spec.clusterIP')}:8080"]


def get(shell, resource, field):
    return shell.run(f"kubectl get {resource} --output=jsonpath='{{{field}}}'")


def wait_for_pods(shell, count):
    """Wait until exactly so many pods exist, and all of them are ready."""
    listing = "kubectl get pods --no-headers"
    wait_until(
        lambda: re.findall(r"(\d/1) +(\w+)", shell.run(listing)) == [("1/1", "Running")] * count
    )


def lose_machine(shell, traffic, pod):
    """Make a pod vanish without a word while it holds the mutex token, and return its address."""
    host = get(shell, f"pod/{pod}", ".status.podIP")
    container = get(shell, f"pod/{pod}", ".status.containerStatuses[0].containerID")
    tasks = run_program("ctr", "--namespace=k8s.io", "tasks", "list")
    pid = int(re.search(rf"{container.removeprefix('containerd://')} +(\d+)", tasks)[1])
    with traffic.with_token_at(f"http://{host}:8080"):
        run_program("iptables", "-t", "raw", "-A", "PREROUTING", "-s", host, "-j", "DROP")
        os.kill(pid, signal.SIGKILL)
    return f"{host}:8080"


def list_anonymous_statuses(url):
    """Return the statuses of a read and a deletion without a token."""
    return [requests.request(method, f"{url}/count/a").status_code for method in ("GET", "DELETE")]


def test_a_new_cluster_refuses_clients_without_a_token(urls):
    assert list_anonymous_statuses(urls[0]) == [401, 401]


def test_a_cluster_without_tokens_gets_them_only_when_asked(shell, urls):
    shell.run("kubectl set env statefulset/counter COUNTER_TOKEN_FILE- COUNTER_INSECURE=true")
    shell.run("kubectl rollout status statefulset counter")
    shell.run("""kubectl patch secret counter --patch '{"data": {"tokens": null}}'""")

    with Traffic(urls) as traffic:
        traffic.wait_until_well()
        traffic.options = shell.get_token_options()
        shell.follow("Switch on tokens on Kubernetes")
        traffic.finish()
    assert traffic.count_failures("keyed") == 0
    assert list_anonymous_statuses(urls[0]) == [401, 401]


def test_a_rollout_loses_nothing(shell, traffic):
    shell.check_out_new_version()
    shell.follow("Upgrade on Kubernetes")
    traffic.finish()
    images = get(shell, "pods", ".items[*].spec.containers[0].image").split()
    assert images == [f"{REGISTRY}/counter-server:2"] * 3


@pytest.mark.parametrize(("program", "step"), [("docker", "build*"), ("kubectl", "apply*")])
def test_a_failed_upgrade_does_not_report_the_last_rollout(shell, urls, program, step):
    assert shell.paste("Upgrade on Kubernetes", before=break_command(program, step)).returncode != 0


def test_an_upgrade_does_not_replace_a_missing_kustomization(shell, urls):
    shell.run("mv kustomization.yaml elsewhere.yaml")
    result = shell.paste("Upgrade on Kubernetes")
    shell.run("test ! -e kustomization.yaml; mv elsewhere.yaml kustomization.yaml")
    assert "copy the cluster's kustomization.yaml" in result.stderr


def test_an_upgrade_refuses_a_patch_that_removes_the_options(shell, urls):
    kustomization = shell.folder / "kustomization.yaml"
    original = kustomization.read_text()
    kustomization.write_text(original + REPLACE_ENV)
    result = shell.paste("Upgrade on Kubernetes")
    kustomization.write_text(original)
    assert "a patch has removed the pods' options" in result.stderr
    assert "COUNTER_PEERS" in get(shell, "statefulset/counter", ".spec.template")


def test_losing_the_holder_of_the_mutex_token_needs_no_operator(shell, traffic):
    lose_machine(shell, traffic, "counter-1")
    shell.run("kubectl delete pod counter-1 --force")
    wait_for_pods(shell, 3)
    traffic.finish()


def test_the_advice_after_losing_a_volume_works_in_a_container(shell, urls, traffic):
    address = lose_machine(shell, traffic, "counter-1")
    shell.follow("Replace a lost volume on Kubernetes")
    assert "creating a new data file" in shell.run("kubectl logs counter-1")

    status = f"kubectl exec counter-0 -- {COUNTER} status || :"
    wait_until(lambda: f"run `counter forget {address}`" in shell.run(status))
    shell.follow("Forget a lost node", {"10.244.0.7:8080": address})
    traffic.finish()


def test_scaling_from_three_to_five_and_back_loses_nothing(shell, traffic):
    for count in 5, 3:
        shell.run(f"kubectl scale statefulset counter --replicas={count}")
        wait_for_pods(shell, count)
        traffic.wait_until_well()
    traffic.finish()


def test_deleting_all_pods_loses_nothing(shell, traffic):
    shell.run("kubectl delete pods --selector app=counter")
    wait_for_pods(shell, 3)
    traffic.finish()
    assert all(traffic.count_failures(kind) > 0 for kind in KINDS), "the nodes were never down"


def test_a_backup_to_a_full_disk_fails(shell, urls):
    result = shell.paste("Back up on Kubernetes", before="ulimit -f 1\n")
    assert result.returncode == 1
    assert "no backup was made" in result.stderr
    assert list(shell.folder.glob("backup-*")) == []


def test_a_backup_has_the_counts(shell, urls, read_backup):
    write = f"{urls[0]}/increment/saved?amount=42&acks=3&durable=true"
    assert requests.post(write, **shell.get_token_options()).status_code == 200
    shell.follow("Back up on Kubernetes", {DATED_BACKUP: "backup.db"})
    assert read_backup("saved") == 42


def assert_every_pod_has(shell, count):
    wait_for_pods(shell, 3)
    shell.run(f"kubectl exec counter-0 -- {COUNTER} status --wait 120")
    for pod in "counter-0", "counter-1", "counter-2":
        assert shell.run(f"kubectl exec {pod} -- {COUNTER} get saved --fresh") == f"{count}\n"


def test_a_damaged_backup_stops_no_pod(shell, urls):
    write = f"{urls[0]}/increment/saved?acks=3&durable=true"
    assert requests.post(write, **shell.get_token_options()).json()["count"] == 43
    pods = get(shell, "pods", ".items[*].metadata.uid")
    with shell.damaged_backup():
        result = shell.paste("Restore on Kubernetes")
    assert result.returncode != 0
    assert "is damaged" in result.stderr, result.stderr
    assert get(shell, "pods", ".items[*].metadata.uid") == pods


def test_the_advice_after_an_early_failure_brings_back_the_old_counts(shell, urls):
    result = shell.paste("Restore on Kubernetes", before=break_command("kubectl", "get?pvc*"))
    assert "has changed no volume" in result.stderr, result.stderr
    shell.run(result.stderr.splitlines()[-1])
    assert_every_pod_has(shell, 43)


def test_a_restore_that_fails_halfway_can_be_run_again(shell, urls):
    lose_connection = break_command("kubectl", "exec*counter-1*")
    result = shell.paste("Restore on Kubernetes", before=lose_connection)
    assert "only some volumes may have the backup" in result.stderr, result.stderr
    assert get(shell, "statefulset/counter", ".spec.replicas") == "0"

    volumes = get(shell, "pvc", ".items[*].metadata.uid")
    shell.follow("Restore on Kubernetes")
    assert_every_pod_has(shell, 42)
    assert get(shell, "pvc", ".items[*].metadata.uid") == volumes


def test_a_restore_works_in_a_cluster_that_has_just_been_created(shell, urls):
    shell.run("kubectl delete statefulset counter; kubectl delete pvc --selector app=counter")
    shell.run("kubectl apply -k .")
    shell.follow("Restore on Kubernetes")
    assert_every_pod_has(shell, 42)


def test_switching_on_tls_without_a_certificate_leaves_the_pods_running(shell, urls):
    pods = get(shell, "pods", ".items[*].metadata.uid")
    assert shell.paste("Switch on TLS on Kubernetes").returncode != 0
    assert get(shell, "pods", ".items[*].metadata.uid") == pods


def test_switching_on_tls_keeps_the_counts(shell, urls, traffic):
    traffic.finish()
    [url] = urls
    host = url.removeprefix("http://").removesuffix(":8080")
    # The test cannot resolve the Service's name.
    shell.create_certificates(f"DNS:counter,IP:{host}")
    shell.follow("Switch on TLS on Kubernetes")
    traffic.options = shell.get_tls_options()
    assert traffic.read_counts(f"https://{host}:8080") == +traffic.confirmed


def test_renewing_the_certificate_keeps_two_pods_running(shell, urls):
    shell.run("./certificates node DNS:counter,DNS:localhost")
    never_all_at_once = break_command("kubectl", "delete*")
    shell.follow("Switch on TLS on Kubernetes", before=never_all_at_once)


def test_a_restore_works_with_tls(shell, urls):
    counter = f"kubectl exec counter-2 -- {COUNTER}"
    assert shell.run(f"{counter} incr saved --acks 3 --durable") == "43\n"
    shell.follow("Restore on Kubernetes")
    assert shell.run(f"{counter} get saved --fresh") == "42\n"
