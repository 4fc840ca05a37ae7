"""Nodes as real processes: signals, exit statuses and crashes."""

import json
import os
import signal
import socket
import subprocess
import sys

from counter.storage.datafile import lock_data_file
from tests.helpers import DEADLINE_S, PROGRAM, get_problem, wait_until, write_private


def test_cluster_survives_a_crash_and_a_shutdown(node, start_process):
    """The seeds form a chain."""
    second = start_process("--peers", node.address)
    third = start_process("--peers", second.client.address, "--log-format", "json")
    clients = [node, second.client, third.client]
    wait_until(lambda: all(len(client.list_active_peers()) == 2 for client in clients))
    key = {"Idempotency-Key": "a"}
    for client in clients:
        assert client.post("/increment/visits?acks=3&timeout=60").status_code == 200
    assert node.post("/increment?acks=3&timeout=60", headers=key).json()["acks"] == 3

    second.kill()
    wait_until(lambda: node.list_active_peers() == {third.client.address})
    assert get_problem(node.get("/count/visits?fresh=true")) == (504, "peers-lost")
    assert node.get("/count/visits?fresh=active").json()["count"] == 3
    assert node.post("/increment?acks=3&timeout=0.1", headers=key).json()["acks"] == 2

    peers = node.get("/peers").json()["peers"]
    (lost_id,) = [peer["id"] for peer in peers if peer["state"] == "lost"]
    assert node.post(f"/peers/{lost_id}/forget").ok
    assert node.get("/count/visits?fresh=true").json()["count"] == 3

    third.client.post("/increment/visits")
    third.send_signal(signal.SIGHUP)  # stops a node that has nothing to reload
    assert third.wait() == 0
    messages = [json.loads(line)["message"] for line in third.log.splitlines()]
    assert "stopping: signal=SIGHUP" in messages
    assert node.count("visits") == 4
    wait_until(lambda: node.get("/peers").json()["peers"] == [])


def test_durable_increment_survives_a_crash_of_all_nodes(start_process, start_node, tmp_path):
    process = start_process("--data", tmp_path / "data")
    assert process.client.post("/increment?durable=true&timeout=60").json()["durable"]
    process.kill()
    assert start_node(data=str(tmp_path / "data")).count() == 1


def test_systemd_can_start_reload_and_stop_a_node(start_process, tmp_path, monkeypatch):
    """The node reports start-up through sd_notify and reloads on SIGHUP."""
    tokens = tmp_path / "tokens"
    write_private(tokens, "read old")
    path = str(tmp_path / "socket")
    monkeypatch.setenv("NOTIFY_SOCKET", path)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(path)
        systemd.settimeout(DEADLINE_S)
        node = start_process("--token-file", tokens)
        assert systemd.recv(100) == b"READY=1"

    for token in ("old", "new"):
        tokens.write_text(f"read {token}")
        node.send_signal(signal.SIGHUP)
        node.client.headers["Authorization"] = f"Bearer {token}"
        wait_until(lambda: node.client.get("/count").ok)
    node.client.headers["Authorization"] = "Bearer old"
    assert node.client.get("/count").status_code == 401
    for _ in range(2):  # as timeout(1) does
        node.send_signal(signal.SIGTERM)
    assert node.wait() == 0


def test_second_signal_aborts_the_drain(start_process):
    peer = start_process()
    patience = ["--drain-timeout", 9999, "--peer-timeout", 9999]
    node = start_process("--peers", peer.client.address, *patience)
    wait_until(lambda: node.client.get("/readyz").ok)
    peer.send_signal(signal.SIGSTOP)
    os.waitpid(peer.process.pid, os.WUNTRACED)  # until it has stopped
    node.client.post("/increment")
    node.send_signal(signal.SIGINT)
    node.read_log_until("stopping: signal=SIGINT")
    wait_until(lambda: node.client.post("/increment").status_code == 503)
    assert get_problem(node.client.get("/readyz")) == (503, "stopping")
    node.send_signal(signal.SIGTERM)
    assert node.wait() != 0


def test_start_up_failure_is_reported_in_one_line(node, tmp_path):
    data = str(tmp_path / "data")
    port = str(node.internals.server.port)
    with lock_data_file(data):
        for option, value, status, reason in (
            ("--data", data, 1, "is in use by another process"),
            ("--port", port, 1, f"cannot listen on 127.0.0.1 port {port}"),
            ("--secret-file", "/none", 2, "--secret-file: /none: No such file or directory"),
        ):
            command = [sys.executable, PROGRAM, "--port=0", option, value]
            result = subprocess.run(command, capture_output=True, text=True)
            assert result.returncode == status
            (line,) = result.stderr.splitlines()
            assert reason in line
