"""The scripts in deploy/, with a stand-in for kubectl or docker.

tests/container_clusters/ runs them on the real programs.
"""

import subprocess
from pathlib import Path

import pytest

from tests.helpers import PROGRAM

KUBERNETES = {
    "*.spec.replicas*": "echo 2",
    "get\\ pvc*--selector*": "echo data-counter-0",
    "get\\ pvc*": "echo data-counter-0 data-counter-1 data-counter-10 data-counter-backups",
    "create*": "cat > /dev/null",
}


def run_script(name, program, responses):
    """Return the result and the program's command lines. `responses` maps patterns to commands."""
    Path("backup.db").write_text("a backup")
    cases = " ".join(f"{pattern}) {command};;" for pattern, command in responses.items())
    function = f'{program}() {{ echo "$*" >> calls; case "$*" in {cases} esac; }}'
    line = f'{function}; export -f {program}; "$0" backup.db'
    script = PROGRAM.parent / "deploy" / name
    result = subprocess.run(["bash", "-c", line, script], capture_output=True, text=True)
    return result, Path("calls").read_text()


def download_backup(sync):
    """Run kubernetes/backup, with a shell command in place of `sync`. The pod sends a.db."""
    line = f'kubectl() {{ cat a.db; }}; sync() {{ {sync}; }}; export -f kubectl sync; "$0" new.db'
    script = PROGRAM.parent / "deploy/kubernetes/backup"
    return subprocess.run(["bash", "-c", line, script], capture_output=True, text=True)


def test_kubernetes_fsyncs_a_backup_and_then_its_folder(stopped):
    result = download_backup(sync='echo "$1"')
    assert result.returncode == 0
    download, folder = result.stdout.splitlines()
    assert download.startswith("new.db.")
    assert folder == "."


def test_kubernetes_discards_a_backup_that_cannot_be_fsynced(stopped):
    result = download_backup(sync="false")
    assert result.returncode == 1
    assert "no backup was made" in result.stderr
    assert not list(Path().glob("new.db*"))


def test_kubernetes_restores_a_claim_that_has_no_label():
    result, _ = run_script("kubernetes/restore", "kubectl", KUBERNETES)
    restored = [line for line in result.stdout.splitlines() if line.startswith("Restoring")]
    assert restored == [f"Restoring data-counter-{number}" for number in (0, 1, 10)]


@pytest.mark.parametrize(
    ("option", "status"),
    [("--data=/data/other.db", 1), ("--time-zone", 1), ("--max-counters", 0)],
)
def test_compose_refuses_an_option_that_the_restore_needs_but_cannot_see(option, status):
    services = "  %s:\\n    command:\\n      - %s\\n"
    responses = {
        "*--services": "printf 'node1\\nnode2\\n'",
        "*config\\ node2": f"printf '{services}' agent --cluster node2 {option} proxy --data",
    }
    result, calls = run_script("compose/restore", "docker", responses)
    assert result.returncode == status
    assert ("compose stop" in calls) == (status == 0)


def test_compose_stops_no_node_if_the_last_one_refuses_the_backup():
    responses = {"*--services": "printf 'node1\\nnode2\\n'", "*node2\\ restore*": "false"}
    result, calls = run_script("compose/restore", "docker", responses)
    assert result.returncode == 1
    assert "compose stop" not in calls


@pytest.mark.parametrize("query", ["*.args*", "*whenScaled*"])
def test_kubernetes_stops_if_a_check_cannot_be_made(query):
    result, calls = run_script("kubernetes/restore", "kubectl", {query: "false"} | KUBERNETES)
    assert result.returncode == 1
    assert "scale statefulset" not in calls


def test_kubernetes_ignores_the_args_of_a_sidecar():
    responses = {"*containers?0?.args*": "echo --follow"} | KUBERNETES
    result, _ = run_script("kubernetes/restore", "kubectl", responses)
    assert result.returncode == 0


@pytest.mark.parametrize(("tag", "status"), [("5.0.1", 0), ("5.0.1-rc1", 1), ("5.0.1@sha256:a", 1)])
def test_roll_out_stops_if_the_pods_would_get_a_longer_tag(tag, status):
    Path("kustomization.yaml").touch()
    line = f"""
        docker() {{ :; }}
        kubectl() {{ printf '%s\\n' COUNTER_{{HOST,INSECURE}} 'image: example/counter:{tag}'; }}
        export -f docker kubectl; "$0" example/counter:5.0.1
    """
    script = PROGRAM.parent / "deploy/kubernetes/roll-out"
    result = subprocess.run(["bash", "-c", line, script], capture_output=True, text=True)
    assert result.returncode == status
    assert ("remove any digest" in result.stderr) == (status != 0)


def roll_out(base, *, pods, secret):
    """Run kubernetes/roll-out, given the options of the running pods and the data of the Secret.

    In `base`, the words delete-tokens and COUNTER_INSECURE stand for patches of the pods' options.
    """
    Path("kustomization.yaml").write_text(f"resources: [{base}]")
    line = f"""
        docker() {{ :; }}
        kubectl() {{
            case "$*" in
                "get statefulset"*) printf '{pods}';;
                "get secret"*) printf '{secret}';;
                kustomize*)
                    grep -q delete-tokens kustomization.yaml ||
                        echo '{{name: COUNTER_TOKEN_FILE, value: /run/secrets/counter/tokens}}'
                    grep -o COUNTER_INSECURE kustomization.yaml
                    printf '%s\\n' COUNTER_HOST 'image: example/counter:2';;
                *) echo "$*";;
            esac
        }}
        export -f docker kubectl; "$0" example/counter:2
    """
    script = PROGRAM.parent / "deploy/kubernetes/roll-out"
    return subprocess.run(["bash", "-c", line, script], capture_output=True, text=True)


@pytest.mark.parametrize(
    ("pods", "base"),
    [
        ("COUNTER_HOST", "delete-tokens, with-COUNTER_INSECURE"),
        ("COUNTER_TOKEN_FILE", "kubernetes/base"),
    ],
)
def test_roll_out_switches_tokens_neither_on_nor_off(pods, base):
    result = roll_out(base, pods=pods, secret='"secret" "tokens"')
    assert "apply -k ." in result.stdout
    assert Path("kustomization.yaml").read_text() == f"resources: [{base}]"
    assert result.stderr == ""


@pytest.mark.parametrize(
    ("base", "pods", "secret", "error"),
    [
        ("../my-overlay", "COUNTER_HOST", '"secret"', "this would switch on tokens"),
        ("delete-tokens", "COUNTER_TOKEN_FILE", '"secret"', "this would switch off tokens"),
        ("kubernetes/base", "COUNTER_HOST", '"secret"', "this would switch on tokens"),
        ("delete-tokens", "COUNTER_HOST", '"secret"', "the pods would not start"),
        ("kubernetes/base", "", '"secret"', "the Secret counter has no tokens"),
        ("kubernetes/base", "COUNTER_TOKEN_FILE", '"secret"', "the Secret counter has no tokens"),
        ("kubernetes/base", "", "", "create the files secret and tokens"),
    ],
)
def test_roll_out_applies_nothing_that_would_change_who_has_access(base, pods, secret, error):
    result = roll_out(base, pods=pods, secret=secret)
    assert result.returncode == 1
    assert error in result.stderr
    assert result.stdout == ""
