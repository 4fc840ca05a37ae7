"""Upgrading a cluster of real 2.1.0 nodes, whose code comes from the Git history."""

import subprocess
import sys

import pytest

from tests.helpers import PROGRAM, run_program, wait_until

pytestmark = pytest.mark.heavy

RELEASE = "01e834a"
COUNTS = {"orders": 5, "quota": 100, "visits@1mo": 3}
KEY = {"Idempotency-Key": "order-1"}


@pytest.fixture(scope="module")
def old_program(tmp_path_factory):
    """The command that runs version 2.1.0."""
    archive = subprocess.run(["git", "archive", RELEASE], cwd=PROGRAM.parent, capture_output=True)
    if archive.returncode:
        pytest.skip("requires the full Git history")
    folder = tmp_path_factory.mktemp("2.1.0")
    subprocess.run(["tar", "-x"], input=archive.stdout, cwd=folder, check=True)
    assert "2.1.0" in run_program(sys.executable, folder / PROGRAM.name, "--version")
    return (sys.executable, folder / PROGRAM.name)


@pytest.fixture
def old_cluster(old_program, start_process, tmp_path):
    """Three processes of version 2.1.0, with COUNTS in their data files."""
    processes = []
    for number in range(3):
        peers = ["--peers", processes[0].client.address] if processes else []
        data = tmp_path / f"{number}.db"
        processes.append(start_process("--data", data, *peers, program=old_program))
    nodes = [process.client for process in processes]
    wait_until(lambda: all(len(node.list_active_peers()) == 2 for node in nodes))
    wait = {"acks": 3, "timeout": 60}
    for node in nodes:
        assert node.post("/increment/orders?amount=5", headers=KEY, params=wait).ok
        amounts = {"visits@1mo": 1, "quota": 1, "deleted": 1}
        assert node.post("/increments", json=amounts, params=wait).ok
    assert nodes[0].post("/reset/quota?to=100", params=wait).ok
    assert nodes[1].delete("/count/deleted", params=wait).ok
    return processes


@pytest.fixture
def restart(old_cluster, start_process, tmp_path):
    """A function that starts a stopped node of the old cluster again, by default upgraded."""
    addresses = [process.client.address for process in old_cluster]

    def restart(number, **options):
        _, port = addresses[number].split(":")
        arguments = ["--port", port, "--peers", ",".join(addresses), "--join-timeout", 2]
        return start_process(*arguments, "--data", tmp_path / f"{number}.db", **options)

    return restart


def stop(*processes):
    for process in processes:
        process.process.terminate()
        assert process.wait() == 0


def wait_for_counts(processes, counts):
    for process in processes:
        wait_until(lambda node=process.client: len(node.list_active_peers()) == 2)
        wait_until(lambda node=process.client: node.get("/counts?fresh=true").ok)
        assert process.client.get("/counts").json()["counts"] == counts


def test_full_restart_keeps_counts_and_keys(old_cluster, restart):
    stop(*old_cluster)
    upgraded = [restart(number) for number in range(3)]
    wait_for_counts(upgraded, COUNTS)
    assert upgraded[2].client.post("/increment/orders?amount=5", headers=KEY).ok
    assert upgraded[1].client.post("/increment/quota").ok
    wait_for_counts(upgraded, COUNTS | {"quota": 101})


def test_new_node_among_old_ones_stays_unready_and_says_why(old_cluster, restart):
    stop(old_cluster[2])
    new = restart(2)
    new.read_log_until("incompatible")
    wait_until(lambda: "same major version" in new.client.get("/readyz").text)
    assert new.client.get("/readyz").status_code == 503
    assert new.client.get("/count/quota").json()["joining"]
    assert old_cluster[0].client.post("/increment/quota?acks=2&timeout=60").ok

    stop(*old_cluster[:2])
    wait_for_counts([restart(0), restart(1), new], COUNTS | {"quota": 101})


def test_old_node_among_new_ones_is_rejected(old_cluster, old_program, restart):
    stop(*old_cluster)
    upgraded = [restart(0), restart(1)]
    wait_until(lambda: upgraded[0].client.get("/readyz").ok)
    assert upgraded[0].client.post("/increment/quota?acks=2&timeout=60").ok
    old = restart(2, program=old_program)
    old.read_log_until("incompatible")
    assert not old.client.list_active_peers()
    assert upgraded[1].client.count("quota") == 101

    stop(old)
    wait_for_counts([*upgraded, restart(2)], COUNTS | {"quota": 101})
