"""Discovery, joining and peer authentication, with real nodes."""

import socket
import sys
import time

import pytest

from counter.security.credentials import MIN_SECRET_BYTES
from counter.store import CounterStore
from tests.helpers import DEADLINE_S, UNREACHABLE, get_problem, wait_until, write_private


@pytest.fixture
def write_secrets(tmp_path):
    """A function that writes a secret file and returns its path.

    Each secret is given as one character, which is repeated to reach the minimum length.
    """

    def write(name, *secrets):
        lines = [secret * MIN_SECRET_BYTES for secret in secrets]
        return write_private(tmp_path / name, "\n".join(lines))

    return write


def count_rejections(node):
    """Return how many messages the node has rejected."""
    lines = node.get("/metrics").text.splitlines()
    name = "counter_gossip_messages_refused_total "
    (number,) = [line.removeprefix(name) for line in lines if line.startswith(name)]
    return int(number)


@pytest.mark.parametrize("secret, cluster", [("a", "other"), ("b", "counter")])
def test_nodes_with_a_different_cluster_name_or_secret_are_rejected(
    start_node, write_secrets, caplog, secret, cluster
):
    """The sender and the receiver each log the rejection once, however often it recurs."""
    node = start_node(secret_file=write_secrets("a", "a"))
    secret_file = write_secrets("b", secret)
    other = start_node(secret_file=secret_file, cluster=cluster, peers=(node.address,))
    wait_until(lambda: count_rejections(node) > 2)
    (line,) = [record.message for record in caplog.records if "messages" in record.message]
    assert caplog.text.count("rejected a peer request") == 1
    assert node.address in line
    assert "--secret-file" in line
    assert node.get("/peers").json()["peers"] == []
    assert other.get("/peers").json()["peers"] == []
    assert other.get("/readyz").status_code == 503


def test_a_hung_seed_delays_readiness_only_until_the_join_timeout(start_node, caplog):
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        node = start_node(peers=(address,), join_timeout=0.2)
        wait_until(lambda: f"continuing without a peer: addr={address}" in caplog.text)
        assert node.get("/readyz").ok


def test_a_joining_node_rejects_writes_that_depend_on_the_count(start_node, monkeypatch):
    monkeypatch.setattr("counter.api.readiness.JOIN_WAIT_S", 0.0)
    node = start_node(peers=(UNREACHABLE,))
    for path in ("/increment?max=30", "/increment?min=0&amount=0", "/reset"):
        assert get_problem(node.post(path)) == (503, "not-ready")
    assert get_problem(node.delete("/count")) == (503, "not-ready")
    assert node.post("/increment").ok
    assert node.get("/count").json() == {"name": "default", "count": 1, "joining": True}
    for path in ("/counts", "/peers?count=default"):
        assert node.get(path).json()["joining"]


def test_a_node_that_stops_while_joining_does_not_claim_complete_counts(start_node):
    node = start_node(peers=(UNREACHABLE,))
    node.internals.drain.run()
    assert node.get("/count").json()["joining"]
    assert node.get("/count?fresh=true").status_code == 503
    assert node.post("/increment?amount=0&max=30").status_code == 503


def test_a_fresh_read_does_not_depend_on_the_resolution_of_the_clock(start_node, monkeypatch):
    """Before Python 3.13, the monotonic clock of Windows advances in steps of 16 ms."""
    monkeypatch.setattr("counter.threads.timing.monotonic", lambda: round(time.monotonic(), 1))
    writer = start_node()
    reader = start_node(peers=(writer.address,))
    wait_until(lambda: reader.get("/readyz").ok)
    for count in range(1, 20):
        writer.app.store.increment("default", 1, time.time())  # unlike a request, pushes nothing
        assert reader.get("/count?fresh=true").json()["count"] == count


def test_a_node_rejects_writes_while_it_catches_up(start_node, monkeypatch):
    first = start_node()
    assert first.post("/increment").ok
    with monkeypatch.context() as patch:
        patch.setattr("counter.api.readiness.JOIN_WAIT_S", 0.0)
        patch.setattr(CounterStore, "merge", lambda *_: False)  # a download that takes forever
        node = start_node(peers=(first.address,))
        wait_until(lambda: not node.post("/increment/other").ok)
        assert get_problem(node.post("/increment")) == (503, "not-ready")
    assert wait_until(lambda: node.post("/increment")).json()["count"] == 2


def test_fresh_reads_fail_at_a_node_that_has_reached_none_of_its_seeds(start_node):
    node = start_node(peers=(UNREACHABLE,), join_timeout=0)
    wait_until(lambda: node.get("/readyz").ok)
    for path in ("/count?fresh=true", "/counts?format=csv&fresh=true"):
        assert get_problem(node.get(path)) == (504, "peers-dead")
        assert UNREACHABLE in node.get(path).text
    assert node.get("/count?fresh=active").json()["nodes"] == 1


def test_a_secret_can_be_rotated_without_downtime(start_node, write_secrets):
    """The first secret in a file signs messages, and all secrets are accepted."""
    old, new = "1", "2"
    nodes = []
    for name in ("a", "b"):
        peers = tuple(node.address for node in nodes)
        nodes.append(start_node(secret_file=write_secrets(name, old), peers=peers))
    # Accept the new secret, then sign with it, then drop the old one.
    for secrets in ([old, new], [new, old], [new]):
        for node, name in zip(nodes, ("a", "b"), strict=True):
            write_secrets(name, *secrets)
            node.internals.credentials.reload()
            assert nodes[0].post("/increment?acks=2").json()["acks"] == 2
            assert nodes[1].post("/increment?acks=2").json()["acks"] == 2
    assert count_rejections(nodes[0]) == 0


def test_keys_work_as_soon_as_all_seeds_refuse_connections(start_node, monkeypatch):
    monkeypatch.setattr("counter.api.readiness.JOIN_WAIT_S", DEADLINE_S)
    node = start_node(peers=(UNREACHABLE,))
    assert node.post("/increment", headers={"Idempotency-Key": "a"}).ok


def test_a_node_with_a_wrong_clock_rejects_what_depends_on_the_time(start_node, monkeypatch):
    monkeypatch.setattr("counter.api.readiness.JOIN_WAIT_S", 0.0)
    first = start_node()
    assert first.post("/increment/visits@1h").ok
    real_time = time.time
    with monkeypatch.context() as patch:
        patch.setattr(time, "time", lambda: real_time() + 3600)
        node = start_node(peers=(first.address,))
    wait_until(lambda: "clock has jumped or differs" in node.get("/readyz").text)
    wait_until(lambda: "joining" not in node.get("/count").json())
    assert first.get("/readyz").ok
    assert get_problem(node.post("/increment/visits@1h")) == (503, "time-unknown")
    keyed = node.post("/increment", headers={"Idempotency-Key": "a"})
    assert get_problem(keyed) == (503, "time-unknown")
    for path in ("/count/visits@1h", "/watch/visits@1h", "/sum?last=1", "/counts", "/readyz"):
        assert get_problem(node.get(path)) == (503, "time-unknown")
    assert node.post("/increment").ok
    assert node.get("/counts?window=none").ok
    assert node.get("/kinds").ok


@pytest.mark.skipif(sys.platform == "darwin", reason="127.0.1.1 is not a loopback address there")
def test_a_node_that_listens_on_all_interfaces_learns_its_address(start_node, monkeypatch):
    """A node learns its address from a peer, and never from a connection to itself.

    Debian resolves the machine's own hostname to 127.0.1.1, which other machines cannot use.
    """
    resolved = []
    monkeypatch.setattr("counter_server.resolve", lambda _: list(resolved))
    node = start_node(host="0.0.0.0", peers=("box1:8080",))
    _, _, port = node.address.rpartition(":")
    resolved.append(f"127.0.1.1:{port}")
    wait_until(lambda: node.get("/readyz").ok)
    assert node.app.peers.own.address == ""
    resolved[:] = [f"127.0.0.1:{port}"]
    peer = start_node(host="0.0.0.0", peers=("box1:8080",))
    wait_until(lambda: peer.list_active_peers() == {f"127.0.0.1:{port}"})
    assert node.list_active_peers() == {peer.address.replace("0.0.0.0", "127.0.0.1")}


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="this machine has no IPv6")
def test_nodes_can_use_ipv6(start_node):
    seed = start_node(host="::1")
    node = start_node(host="::1", peers=(seed.address,))
    assert node.post("/increment?acks=2").json()["acks"] == 2
    assert seed.list_active_peers() == {node.address}
