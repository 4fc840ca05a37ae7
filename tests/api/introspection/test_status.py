"""The health checks and GET /peers."""

import time
from unittest.mock import Mock

import pytest

from counter import __version__
from counter.errors import PeerError
from tests.helpers import DEADLINE_S, UNREACHABLE, get_problem, wait_until


def test_node_describes_itself(start_node, tmp_path):
    node = start_node(data=str(tmp_path / "data"))
    body = node.get("/peers").json()
    assert body["peers"] == []
    assert body["self"]["address"] == node.address
    assert body["self"]["version"] == __version__
    assert body["self"]["data"]["ok"]


def test_uptime_ignores_a_step_of_the_wall_clock(node, monkeypatch):
    day_s = 86_400
    yesterday = time.time() - day_s
    monkeypatch.setattr(time, "time", lambda: yesterday)
    assert node.get("/peers").json()["self"]["uptime_s"] >= 0


def test_node_lists_its_peers(cluster):
    node, *others = cluster
    node.post("/increment?acks=3")
    peers = node.get("/peers").json()["peers"]
    ids = {other.address: other.app.cluster.peers.own.id for other in others}
    assert {peer["address"]: peer["id"] for peer in peers} == ids
    for peer in peers:
        assert peer["state"] == "active"
        assert peer["reachable"]
        assert peer["unconfirmed"] == 0
        assert peer["in_sync"]
        assert peer["version"] == __version__
        assert abs(peer["skew_s"]) < 60


def test_peers_can_include_a_count(node):
    node.post("/increment/orders?amount=5")
    assert node.get("/peers?count=orders").json()["count"] == 5
    assert node.get("/peers?count=no/../name").status_code == 400


def test_node_is_not_ready_while_its_seed_is_unreachable(start_node):
    """A node that is not ready still passes health checks and accepts plain increments."""
    node = start_node(peers=(UNREACHABLE,))
    for method, path in (
        ("GET", "/readyz"),
        ("GET", "/count?fresh=true"),
        ("POST", "/increment?max=9"),
        ("POST", "/reset"),
        ("DELETE", "/count"),
    ):
        assert get_problem(node.request(method, path)) == (503, "not-ready")
    assert UNREACHABLE in node.get("/readyz").json()["detail"]
    assert node.get("/healthz").ok
    assert node.post("/increment").ok
    assert node.count() == 1


def test_ready_node_has_caught_up_with_its_seed(start_node):
    seed = start_node()
    seed.post("/increments", json={f"counter-{number}": 1 for number in range(100)})
    for _ in range(3):
        node = start_node(peers=(seed.address,))
        wait_until(lambda node=node: node.get("/readyz").ok)
        assert len(node.get("/counts").json()["counts"]) == 100


def test_node_keeps_counting_when_its_data_file_fails(start_node, tmp_path):
    folder = tmp_path / "disk"
    folder.mkdir()
    node = start_node(data=str(folder / "data"))
    folder.rename(tmp_path / "elsewhere")

    response = node.post("/increment?durable=true&timeout=0.2")

    assert response.status_code == 202
    assert response.json()["durable"] is False
    wait_until(lambda: not node.get("/peers").json()["self"]["data"]["ok"])
    assert any(text.startswith("cannot write its data file") for text in list_problems(node))
    assert "counter_data_ok 0" in node.get("/metrics").text.splitlines()
    assert node.count() == 1


def test_a_new_node_holds_requests_until_it_has_caught_up(start_node, monkeypatch):
    monkeypatch.setattr("counter.api.readiness.HOLD_S", DEADLINE_S)
    seed = start_node()
    seed.post("/increment")
    newcomer = start_node(peers=(seed.address,))
    assert newcomer.get("/count").json() == {"name": "default", "count": 1}


# The problems in GET /peers.


def list_problems(node):
    return node.get("/peers").json()["problems"]


def test_healthy_cluster_has_no_problems(cluster):
    assert [list_problems(node) for node in cluster] == [[], [], []]


def test_not_being_ready_is_a_problem(start_node):
    node = start_node(peers=(UNREACHABLE,))
    assert any(text.startswith("is not ready: ") for text in list_problems(node))


def test_a_seed_that_has_never_responded_is_a_problem(start_node):
    node = start_node(peers=(UNREACHABLE,), join_timeout=0)
    wait_until(lambda: node.get("/readyz").ok)
    [problem] = list_problems(node)
    assert problem.startswith(f"has never reached its seed {UNREACHABLE}")
    assert "--host" in problem


def test_a_save_that_hangs_is_a_problem(start_node, tmp_path, monkeypatch):
    node = start_node(data=str(tmp_path / "data"))
    wait_until(lambda: list_problems(node) == [])

    monkeypatch.setattr("counter.api.status.STALLED_SAVE_S", 0.1)
    with node.app.data_file._lock:  # as while a save waits for the disk
        [problem] = wait_until(lambda: list_problems(node))
    assert problem.startswith("has not saved for ")
    wait_until(lambda: list_problems(node) == [])


def test_a_dead_peer_is_a_problem_until_it_is_forgotten(start_node, start_process):
    node = start_node(peer_timeout=1.0)
    peer = start_process("--peers", node.address)
    wait_until(node.list_active_peers)
    [listed] = node.get("/peers").json()["peers"]
    address = listed["address"]
    forget_path = f"/peers/{listed['id']}/forget"

    peer.kill()
    wait_until(lambda: not node.list_active_peers())

    [problem] = list_problems(node)
    assert problem.startswith(f"cannot reach {address}")
    fresh_read_error = node.get("/count?fresh=true").text
    for advice in (problem, fresh_read_error):
        assert f"restart {address}" in advice
        assert f"counter forget {address}" in advice
        assert f"POST {forget_path}" in advice
    assert f'dead_seconds{{address="{address}"}}' in node.get("/metrics").text

    assert node.post(forget_path).json()["state"] == "left"
    wait_until(lambda: list_problems(node) == [])


def test_a_node_that_resets_have_filled_names_its_dead_peer(start_node, start_process, monkeypatch):
    monkeypatch.setattr("counter.store.state.FREE_ROWS", 0)
    node = start_node(peer_timeout=1.0, max_windows=100)
    peer = start_process("--peers", node.address)
    wait_until(node.list_active_peers)
    [listed] = node.get("/peers").json()["peers"]
    peer.kill()
    wait_until(lambda: not node.list_active_peers())

    def reset_and_increment():
        node.post("/reset/quota")
        return node.post("/increment/quota")

    wait_until(lambda: f"counter forget {listed['address']}" in reset_and_increment().text)
    assert get_problem(reset_and_increment()) == (507, "windows-full")

    node.post(f"/peers/{listed['id']}/forget")
    wait_until(lambda: node.post("/increment/quota").ok)


def test_an_active_peer_cannot_be_forgotten(cluster):
    peer = cluster[0].get("/peers").json()["peers"][0]
    assert cluster[0].post(f"/peers/{peer['id']}/forget").status_code == 404


def test_a_peer_with_another_version_is_a_problem(node, start_node, monkeypatch):
    monkeypatch.setattr("counter.cluster.cluster.__version__", "4.99.0")
    peer = start_node(peers=(node.address,))
    problem = f"runs {__version__}, but {peer.address} runs 4.99.0; finish the upgrade"
    wait_until(lambda: problem in list_problems(node))


def test_a_limit_is_a_problem_for_some_time_after_it_was_reached(start_node, monkeypatch):
    node = start_node(max_counters=1)
    wait_until(lambda: list_problems(node) == [])
    node.post("/increments", json={"a": 1, "b": 1})
    [problem] = list_problems(node)
    assert problem.startswith("is rejecting writes: this node has reached --max-counters")
    monkeypatch.setattr("counter.node.monitor.WARNING_S", 0)
    assert list_problems(node) == []


@pytest.mark.parametrize(
    "limit, option",
    [
        ({"max_counters": 1}, "--max-counters"),
        ({"max_windows": 1}, "--max-windows"),
        ({"max_idempotency_keys": 1}, "--max-idempotency-keys"),
    ],
)
def test_a_full_node_is_a_problem_before_any_write_has_failed(start_node, limit, option):
    node = start_node(**limit)
    assert node.post("/increment", headers={"Idempotency-Key": "key"}).ok
    [problem] = list_problems(node)
    assert problem.startswith(f"is full; raise {option}")


def test_a_peer_that_calls_but_cannot_be_called_is_a_problem(node, start_node):
    start_node(peers=[node.address], advertise=UNREACHABLE)
    [problem] = wait_until(lambda: list_problems(node))
    assert problem.startswith(f"cannot connect to {UNREACHABLE}")
    assert "restart it if its address has changed" in problem


@pytest.mark.parametrize("repaired", [0, 1], ids=["own sync succeeds", "peer's sync succeeds"])
def test_failing_syncs_are_a_problem_although_heartbeats_pass(node, start_node, repaired):
    peer = start_node(peers=[node.address])
    wait_until(lambda: peer.get("/readyz").ok)
    replicators = [node.app.replicator, peer.app.replicator]
    for replicator in replicators:
        replicator._exchange = Mock(side_effect=PeerError("timed out"))

    problem = f"cannot sync with {peer.address}; see `sync failed` in the log"
    wait_until(lambda: node.post("/increment").ok and list_problems(node) == [problem])

    del replicators[repaired]._exchange
    wait_until(lambda: list_problems(node) == [])
