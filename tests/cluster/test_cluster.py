"""How real nodes find each other, and which nodes belong to one cluster."""

import socket
import time

import pytest

from tests.helpers import DEADLINE_S, get_problem, wait_until, write_private


@pytest.fixture
def write_secrets(tmp_path):
    """Return a function that writes a file with some secrets, and returns its path."""

    def write(name, *secrets):
        return write_private(tmp_path / name, "\n".join(secret * 32 for secret in secrets))

    return write


def count_refusals(node):
    """Return how many messages the node has refused."""
    lines = node.get("/metrics").text.splitlines()
    name = "counter_gossip_messages_refused_total "
    (number,) = [line.removeprefix(name) for line in lines if line.startswith(name)]
    return int(number)


@pytest.mark.parametrize("secret, cluster", [("a", "other"), ("b", "counter")])
def test_nodes_of_another_cluster_or_with_another_secret_are_no_peers(
    start_node, write_secrets, caplog, monkeypatch, secret, cluster
):
    """The log tells why, once.  It must not tell that a slow machine has answered late."""
    monkeypatch.setattr("replication.ANSWER_TIMEOUT_S", DEADLINE_S)
    node = start_node(secret_file=write_secrets("a", "a"))
    secret_file = write_secrets("b", secret)
    other = start_node(secret_file=secret_file, cluster=cluster, peers=(node.address,))
    wait_until(lambda: count_refusals(node) > 2)
    (line,) = [record.message for record in caplog.records if "messages" in record.message]
    assert node.address in line
    assert "--secret-file" in line
    assert node.get("/peers").json()["peers"] == []
    assert other.get("/peers").json()["peers"] == []
    assert other.get("/readyz").status_code == 503


def test_the_log_tells_that_a_seed_hangs(start_node, caplog):
    """A node that waits for it would otherwise say nothing."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        start_node(peers=(address,))
        wait_until(lambda: f"messages to a peer fail: addr={address}" in caplog.text)


def test_a_secret_can_be_replaced_while_all_nodes_run(start_node, write_secrets):
    """The first secret in a file signs messages, and all secrets are accepted."""
    nodes = []
    for name in ("a", "b"):
        peers = tuple(node.address for node in nodes)
        nodes.append(start_node(secret_file=write_secrets(name, "1"), peers=peers))
    for secrets in ("12", "21", "2"):
        for node, name in zip(nodes, ("a", "b"), strict=True):
            write_secrets(name, *secrets)
            node.node.credentials.reload()
            assert nodes[0].post("/increment?acks=2").json()["acks"] == 2
            assert nodes[1].post("/increment?acks=2").json()["acks"] == 2
    assert count_refusals(nodes[0]) == 0


def test_a_request_with_a_key_waits_for_a_node_that_joins(start_node, monkeypatch):
    """Otherwise the first request after a start could fail."""
    monkeypatch.setattr("counter.api.increments.JOIN_WAIT_S", DEADLINE_S)
    node = start_node(peers=("127.0.0.1:1",), join_timeout=0.3)
    assert node.post("/increment", headers={"Idempotency-Key": "a"}).ok


def test_nodes_that_disagree_on_the_time_count_neither_windows_nor_keys(
    start_node, monkeypatch
):
    """With two clocks, nobody knows which of them is wrong."""
    monkeypatch.setattr("counter.api.increments.JOIN_WAIT_S", 0.0)
    node = start_node()
    wall = time.time
    with monkeypatch.context() as patch:
        patch.setattr(time, "time", lambda: wall() + 3600)
        start_node(peers=(node.address,))
    wait_until(lambda: not node.post("/increment/visits@1h").ok)
    assert get_problem(node.post("/increment/visits@1h")) == (503, "time-unknown")
    refused = node.post("/increment", headers={"Idempotency-Key": "a"})
    assert get_problem(refused) == (503, "time-unknown")
    assert node.post("/increment").ok


def test_a_node_that_listens_at_all_addresses_finds_out_its_own(start_node, monkeypatch):
    """It is not the one at which the node has reached itself.

    On some systems, the name of a machine leads to 127.0.1.1 there.
    """
    found = []
    monkeypatch.setattr("replication.look_up", lambda _: found)
    node = start_node(host="0.0.0.0", peers=("box1:8080",))
    _, _, port = node.address.rpartition(":")
    found.append(f"127.0.1.1:{port}")
    wait_until(lambda: node.get("/readyz").ok)
    assert node.node.members.own.address == ""
    found[:] = [f"127.0.0.1:{port}"]
    peer = start_node(peers=("box1:8080",))
    wait_until(lambda: peer.list_active_peers() == {f"127.0.0.1:{port}"})


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="this machine has no IPv6")
def test_nodes_can_use_ipv6(start_node):
    seed = start_node(host="::1")
    node = start_node(host="::1", peers=(seed.address,))
    assert node.post("/increment?acks=2").json()["acks"] == 2
    assert seed.list_active_peers() == {node.address}
