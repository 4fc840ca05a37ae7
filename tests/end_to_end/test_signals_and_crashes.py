"""Nodes as real processes: signals, exit statuses and crashes."""

import json
import os
import signal
import stat
import sys
from unittest.mock import Mock

import pytest

from counter.config import Config
from counter_server import running
from tests.disk.files import load
from tests.helpers import (
    PROGRAM,
    UNREACHABLE,
    add,
    get_problem,
    require_program,
    wait_until,
    write_private,
)


def wait_until_connected(*nodes):
    """Wait until every node lists all the others as active peers."""
    wait_until(lambda: all(len(node.list_active_peers()) == len(nodes) - 1 for node in nodes))


def list_peer_states(node):
    return [peer["state"] for peer in node.get("/peers").json()["peers"]]


def crash(process, observer):
    """Kill a node, and wait until it is the only one that the node `observer` considers dead."""
    process.kill()
    peers = observer.app.cluster.peers
    wait_until(lambda: [peer.address for peer in peers.dead()] == [process.client.address])


@pytest.fixture
def node(start_node):
    """A node that is quick to declare its peers dead."""
    return start_node(peer_timeout=1.5)


@pytest.fixture
def killable_peer(node, start_node, start_process):
    """The subprocess in a three-node cluster. `node` and the third node run in this process."""
    survivor = start_node(peers=(node.address,))
    process = start_process("--peers", node.address)
    wait_until_connected(node, survivor, process.client)
    return process


def test_cluster_survives_a_crash_and_a_shutdown(node, start_process):
    """Replicated increments survive a crash, and a graceful shutdown loses no increment."""
    crashing = start_process("--peers", node.address)
    leaving = start_process("--peers", crashing.client.address)  # It must discover `node`.
    nodes = [node, crashing.client, leaving.client]
    wait_until_connected(*nodes)
    for client in nodes:
        assert client.post("/increment/visits?acks=3&timeout=60").status_code == 200

    crash(crashing, observer=node)
    wait_until(lambda: node.list_active_peers() == {leaving.client.address})
    assert node.count("visits") == 3

    leaving.client.post("/increment/visits")
    leaving.send_signal(signal.SIGTERM)
    assert leaving.wait() == 0
    assert node.count("visits") == 4
    wait_until(lambda: list_peer_states(node) == ["dead"])  # Only the crashed node stays listed.


def test_fresh_read_fails_until_a_crashed_peer_is_forgotten(node, killable_peer):
    assert killable_peer.client.post("/increment?acks=3&timeout=60").status_code == 200
    crash(killable_peer, observer=node)
    assert get_problem(node.get("/count?fresh=true")) == (504, "peers-dead")
    assert node.get("/count?fresh=active").json()["count"] == 1

    peers = node.get("/peers").json()["peers"]
    (crashed_id,) = [peer["id"] for peer in peers if peer["state"] == "dead"]
    assert node.post(f"/peers/{crashed_id}/forget").ok
    assert node.get("/count?fresh=true").json()["count"] == 1
    wait_until(lambda: list_peer_states(node) == ["active"])


def test_replay_does_not_count_the_ack_of_a_crashed_peer(node, killable_peer):
    headers = {"Idempotency-Key": "order-1"}
    original = node.post("/increment?acks=3&timeout=60", headers=headers)
    assert original.json()["acks"] == 3

    crash(killable_peer, observer=node)

    replay = node.post("/increment?acks=3&timeout=0.1", headers=headers)
    assert replay.json()["acks"] == 2


def test_json_log_format_applies_to_every_line_from_start_to_stop(start_process):
    process = start_process("--log-format", "json")
    process.send_signal(signal.SIGTERM)
    assert process.wait() == 0

    messages = [json.loads(line)["message"] for line in process.log.splitlines()]
    assert f"addr={process.client.address}" in messages[0]
    assert "stopping" in messages


def test_other_users_cannot_read_the_data_file(start_process, tmp_path):
    start_process("--data", tmp_path / "data")
    modes = {stat.filemode(path.stat().st_mode) for path in tmp_path.iterdir()}
    assert modes == {"-rw-------"}


def test_durable_increment_survives_a_crash_of_all_nodes(start_process, start_node, tmp_path):
    process = start_process("--data", tmp_path / "data")
    assert process.client.post("/increment?durable=true&timeout=60").json()["durable"]

    process.kill()

    restarted = start_node(data=str(tmp_path / "data"))
    assert restarted.count() == 1


def test_sighup_reloads_the_tokens(start_process, tmp_path):
    old_token = {"Authorization": "Bearer old"}
    new_token = {"Authorization": "Bearer new"}
    token_file = tmp_path / "tokens"
    process = start_process("--token-file", write_private(token_file, "read old"))

    process.send_signal(signal.SIGHUP)  # The file has not changed yet.
    wait_until(lambda: process.client.get("/count", headers=old_token).ok)

    token_file.write_text("read new")
    process.send_signal(signal.SIGHUP)
    wait_until(lambda: process.client.get("/count", headers=new_token).ok)
    assert process.client.get("/count", headers=old_token).status_code == 401


def list_problems(process, token):
    response = process.client.get("/peers", headers={"Authorization": f"Bearer {token}"})
    return response.json()["problems"]


@pytest.mark.parametrize("option", ["--token-file", "--secret-file"])
def test_a_failed_reload_is_a_problem_until_one_succeeds(start_process, tmp_path, option):
    texts = {"--token-file": "read any shop/", "--secret-file": "s" * 32}
    files = {name: write_private(tmp_path / name, text) for name, text in texts.items()}
    process = start_process(*(f"{name}={file}" for name, file in files.items()))
    wait_until(lambda: process.client.get("/readyz").ok)

    write_private(tmp_path / option, "wirte any")
    process.send_signal(signal.SIGHUP)
    [problem] = wait_until(lambda: list_problems(process, "any"))
    assert problem.startswith(f"could not reload {option},")

    write_private(tmp_path / option, texts[option])
    process.send_signal(signal.SIGHUP)
    wait_until(lambda: not list_problems(process, "any"))
    process.send_signal(signal.SIGTERM)
    process.wait()
    assert (process.log.count("cannot reload"), process.log.count("reloaded")) == (1, 1)


@pytest.mark.heavy
def test_a_mounted_file_that_was_replaced_is_a_problem(start_process, tmp_path):
    """A container goes on seeing the old file, which an editor has replaced with a new one."""
    tokens, mounted = write_private(tmp_path / "tokens", "read old"), tmp_path / "mounted"
    mounted.touch()
    with_mount = f'mount --bind {tokens} {mounted} && exec "$@"'
    container = (require_program("unshare"), "--map-root-user", "--mount", "sh", "-c", with_mount)
    program = (*container, "sh", sys.executable, PROGRAM)
    process = start_process("--token-file", mounted, program=program)
    wait_until(lambda: process.client.get("/readyz").ok)

    os.replace(write_private(tmp_path / "edited", "read new"), tokens)
    process.send_signal(signal.SIGHUP)

    [problem] = wait_until(lambda: list_problems(process, "old"))
    assert problem.endswith("recreate the container")


def test_a_deleted_file_that_is_passed_as_a_descriptor_is_no_problem(start_process, tmp_path):
    tokens = write_private(tmp_path / "tokens", "read any")
    with_descriptor = f'exec 3<{tokens} && rm {tokens} && exec "$@"'
    program = ("sh", "-c", with_descriptor, "sh", sys.executable, PROGRAM)
    process = start_process("--token-file=/dev/fd/3", program=program)
    wait_until(lambda: process.client.get("/readyz").ok)
    process.send_signal(signal.SIGHUP)
    process.read_log_until("reloaded: options=--token-file\n")
    assert list_problems(process, "any") == []


def test_a_pipe_that_cannot_be_read_again_is_no_problem(start_process, tmp_path):
    with_pipe = f'exec "$@" --secret-file <(echo {"s" * 32})'
    program = ("bash", "-c", with_pipe, "bash", sys.executable, PROGRAM)
    tokens = write_private(tmp_path / "tokens", "read any")
    process = start_process("--token-file", tokens, program=program)
    wait_until(lambda: process.client.get("/readyz").ok)
    process.send_signal(signal.SIGHUP)
    process.read_log_until("reloaded: options=--token-file\n")
    assert list_problems(process, "any") == []
    assert "WARNING counter.system: cannot reload from a pipe" in process.log


def test_one_signal_that_is_delivered_twice_does_not_abort_the_shutdown(start_process):
    """timeout(1) sends its signal twice: to the process, and to the process group."""
    process = start_process()
    process.send_signal(signal.SIGTERM)
    process.send_signal(signal.SIGTERM)
    assert process.wait() == 0


def test_second_signal_aborts_the_drain(start_process):
    peer = start_process()
    long_timeouts = ["--drain-timeout", 9999, "--peer-timeout", 9999]
    process = start_process("--peers", peer.client.address, *long_timeouts)
    wait_until(lambda: process.client.get("/readyz").ok)

    # The frozen peer never acknowledges the increment, so the drain cannot finish.
    peer.send_signal(signal.SIGSTOP)
    os.waitpid(peer.process.pid, os.WUNTRACED)  # Wait for SIGSTOP to take effect.
    process.client.post("/increment")

    process.send_signal(signal.SIGINT)
    wait_until(lambda: process.client.post("/increment").status_code == 503)
    assert get_problem(process.client.get("/readyz")) == (503, "stopping")

    # A signal right after the first is ignored as a duplicate, so keep sending.
    def signal_again_and_check_for_exit():
        process.send_signal(signal.SIGTERM)
        return process.process.poll() is not None

    wait_until(signal_again_and_check_for_exit)
    assert process.wait() == 128 + signal.SIGTERM


def test_nodes_that_claim_one_address_are_told_to_advertise_another(start_node, caplog):
    """Containers on different machines often have the same private address."""
    seed = start_node(advertise=UNREACHABLE)
    start_node(advertise=UNREACHABLE, peers=(seed.address,))
    wait_until(lambda: f"set --advertise: addr={UNREACHABLE}" in caplog.text)


def test_counts_are_saved_even_if_handing_them_to_the_peers_fails(tmp_path, monkeypatch):
    monkeypatch.setattr("counter.node.shutdown.run", Mock(side_effect=MemoryError))
    path = tmp_path / "data"
    config = Config(port=0, data=str(path))

    with pytest.raises(MemoryError), running(config) as (node, _):
        add(node.store, "visits")

    assert load(path).has_counter("visits")
