"""A node shares a cluster with 7.0 and later, and refuses to sync with a version before 5.4."""

import signal

import pytest

from counter import __version__
from counter.cluster.protocol import Member
from tests.helpers import wait_until
from tests.upgrades.releases import unpack

ADVICE = "upgrade all nodes to 5.4 first"


@pytest.mark.parametrize("version", ["4.0.0", "4.4.2", "5.0.1", "5.1.1", "5.2.0.dev0", "5.3.0"])
def test_a_version_before_5_4_is_too_old(version):
    assert Member("id", "", version).is_too_old


@pytest.mark.parametrize("version", ["5.4.0", "5.4.1", "6.0.0", "6.10.0", "14.0.0", __version__])
def test_a_version_from_5_4_on_is_accepted(version):
    assert not Member("id", "", version).is_too_old


def start_old_node(start_node, **options):
    node = start_node(**options)
    node.app.cluster.peers.renew_entry(version="5.3.0")
    return node


def test_a_node_whose_seed_is_too_old_says_so_and_is_not_ready(start_node, caplog):
    old = start_old_node(start_node)
    old.post("/increment/orders")
    wait_until(lambda: old.get("/readyz").ok)
    new = start_node(peers=(old.address,))
    wait_until(lambda: ADVICE in caplog.text)
    wait_until(lambda: ADVICE in new.get("/readyz").text)
    assert new.post("/increment/orders").status_code == 503
    assert new.count("orders") == 0


@pytest.fixture
def restart(start_successor):
    """A function that stops a node, and starts another at its address."""

    def restart(node, *arguments, **options):
        node.send_signal(signal.SIGTERM)
        assert node.wait() == 0
        return start_successor(node, *arguments, **options)

    return restart


def is_ready_with_peers(node):
    return node.client.get("/readyz").json().get("alone") is False


@pytest.mark.heavy
@pytest.mark.parametrize("has_data_file", [False, True])
def test_a_first_node_without_seeds_waits_if_it_has_skipped_5_4(
    has_data_file, start_process, restart, tmp_path
):
    """If it became ready, the rolling restart would go on, and split the cluster or lose counts."""
    old = unpack("5.3", tmp_path)
    data = [f"--data={tmp_path}/first.db"] if has_data_file else []
    first = start_process(*data, program=old)
    second = start_process(f"--peers={first.client.address}", program=old)
    wait_until(lambda: is_ready_with_peers(second))
    assert first.client.post("/increment/orders?amount=42&acks=2").status_code == 200

    first = restart(first, *data, "--join-timeout=3")
    first.read_log_until("not ready")
    assert ADVICE in first.client.get("/readyz").text

    first = restart(first, *data, program=unpack("5.4", tmp_path))
    wait_until(lambda: is_ready_with_peers(first))
    assert first.client.count("orders") == 42


@pytest.mark.heavy
@pytest.mark.parametrize("has_data_files", [False, True])
@pytest.mark.parametrize("version", ["7.0", "7.1", "7.2", "7.3"])
def test_a_cluster_is_upgraded_and_downgraded_one_node_at_a_time(
    version, has_data_files, start_process, restart, tmp_path
):
    old = {"program": unpack(version, tmp_path)}
    nodes = []
    options = []
    for index in range(3):
        seeds = [f"--peers={node.client.address}" for node in nodes]
        data = [f"--data={tmp_path}/{index}.db"] if has_data_files else []
        options.append(seeds + data)
        nodes.append(start_process(*options[index], **old))
    wait_until(lambda: all(map(is_ready_with_peers, nodes)))

    orders = 0
    for program in ({}, old):
        for index in range(3):
            nodes[index] = restart(nodes[index], *options[index], **program)
            wait_until(lambda index=index: is_ready_with_peers(nodes[index]))
            for node in nodes:
                orders += 1
                response = node.client.post("/increment/orders?strict=true&timeout=30")
                assert response.json()["count"] == orders
    counts = [node.client.get("/count/orders?fresh=true").json()["count"] for node in nodes]
    assert counts == [orders] * 3


@pytest.mark.heavy
def test_a_cluster_on_5_3_can_restart_all_at_once(start_process, start_successor, tmp_path):
    """The data files still list the old nodes, with their version."""
    old = unpack("5.3", tmp_path)
    first = start_process(f"--data={tmp_path}/0.db", program=old)
    seed = f"--peers={first.client.address}"
    second = start_process(f"--data={tmp_path}/1.db", seed, program=old)
    wait_until(lambda: is_ready_with_peers(second))
    assert second.client.post("/increment/orders?amount=42&durable=true").status_code == 200
    first.kill()
    second.kill()

    first = start_successor(first, f"--data={tmp_path}/0.db")
    second = start_successor(second, f"--data={tmp_path}/1.db", seed)
    wait_until(lambda: is_ready_with_peers(first) and is_ready_with_peers(second))
    wait_until(lambda: first.client.count("orders") == 42)
