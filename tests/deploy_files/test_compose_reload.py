"""deploy/compose/reload, on real nodes behind a stand-in for Docker; see fake_docker.py."""

import contextlib
import json
import os
import shlex
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import requests
import yaml

from counter.node.startup_checks import MISTYPED_VARIABLES
from tests.certificates import make_authority, make_certificate
from tests.helpers import PROGRAM, UNREACHABLE, Client, run_program, wait_until
from tests.ports import find_free_ports

pytestmark = pytest.mark.heavy

DEPLOY = PROGRAM.parent / "deploy"
NODES = ["node1", "node2", "node3"]
OLD, NEW = "old-0123456789abcdef", "new-0123456789abcdef"
APP = "app-0123456789abcdef"  # the token of a client that goes on counting


def install_programs(folder):
    """Create the commands `docker`, and `counter-server` and `python` as the image has them."""
    folder.mkdir()
    stand_in = Path(__file__).with_name("fake_docker.py")
    for name, arguments in {
        "docker": [stand_in],
        "counter-server": [PROGRAM],
        "python": [],
    }.items():
        command = shlex.join(map(str, [sys.executable, *arguments]))
        (folder / name).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        (folder / name).chmod(0o755)


def write_model(files, ports, spare_port):
    """Merge some Compose files into compose.json, and move the nodes to local ports."""
    layers = [yaml.safe_load((DEPLOY / file).read_text()) for file in files]
    peers = ",".join(f"127.0.0.1:{port}" for port in ports)
    model = {"services": {}, "secrets": {}, "x-spare-port": spare_port}
    for layer in layers:
        model["secrets"] |= layer["secrets"]
    for node, port in zip(NODES, ports, strict=True):
        environment = {}
        for layer in layers:
            environment |= layer["services"][node]["environment"]
        environment |= {"COUNTER_HOST": "127.0.0.1", "COUNTER_PORT": port, "COUNTER_PEERS": peers}
        model["services"][node] = {"environment": environment}
    Path("compose.json").write_text(json.dumps(model))


def set_variables(node, **variables):
    """Change the environment that a node gets when it is recreated."""
    model = json.loads(Path("compose.json").read_text())
    model["services"][node]["environment"] |= variables
    Path("compose.json").write_text(json.dumps(model))


@pytest.fixture
def start_cluster(tmp_path, monkeypatch):
    """A function that starts the nodes with the tokens OLD and APP, and returns their clients."""
    monkeypatch.chdir(tmp_path)
    install_programs(tmp_path / "bin")
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=os.pathsep)
    Path("secret").write_text(os.urandom(32).hex())
    Path("tokens").write_text(f"write {OLD}\nwrite {APP}\n")

    def start(*, has_tls=False):
        if has_tls:
            make_authority(tmp_path)
            make_certificate(tmp_path, "node")
        *ports, spare_port = find_free_ports(len(NODES) + 1)
        files = ["compose.yaml", "compose.tls.yaml"] if has_tls else ["compose.yaml"]
        write_model(files, ports, spare_port)

        clients = []
        for node, port in zip(NODES, ports, strict=True):
            stack.callback(run_program, "docker", "compose", "kill", node)
            run_program(*f"docker compose up --detach --no-deps --force-recreate {node}".split())
            client = stack.enter_context(
                Client(f"127.0.0.1:{port}", "https" if has_tls else "http")
            )
            client.verify = "ca.crt"
            client.headers["Connection"] = "close"
            clients.append(client)
        for node in NODES:
            run_program(*f"docker compose exec -T {node} counter-server check --wait 60".split())
        Path("calls").unlink()
        return clients

    with contextlib.ExitStack() as stack:
        yield start


def reload(**variables):
    script = DEPLOY / "compose/reload"
    return subprocess.run(script, env=os.environ | variables, capture_output=True, text=True)


def list_recreated():
    calls = map(json.loads, Path("calls").read_text().splitlines())
    return [call[-1] for call in calls if call[1] == "up"]


def sign(token):
    return {"Authorization": f"Bearer {token}"}


def try_token(clients, token):
    return [client.get("/count", headers=sign(token)).status_code for client in clients]


def increment(clients, key):
    """Add 1 with the token APP at the first node that is up, as a client with failover does."""
    for client in clients:
        with contextlib.suppress(requests.ConnectionError):
            if client.post("/increment?acks=2", headers=sign(APP) | {"Idempotency-Key": key}).ok:
                return
    pytest.fail("no node is counting")


@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "tls"])
def test_rotation_revokes_the_old_token_and_loses_no_count(start_cluster, has_tls):
    clients = start_cluster(has_tls=has_tls)
    Path("tokens").write_text(f"write {NEW}\nwrite {APP}\n")
    sent = 0
    with ThreadPoolExecutor() as pool:
        run = pool.submit(reload, OLD_TOKEN=OLD)
        while not run.done():
            sent += 1
            increment(clients, key=str(sent))

    assert "Every node responds to OLD_TOKEN with 401" in run.result().stdout, run.result().stderr
    assert try_token(clients, OLD) == [401] * 3
    for client in clients:
        assert client.get("/count?fresh=true", headers=sign(NEW)).json()["count"] == sent
    assert list_recreated() == NODES
    assert OLD not in Path("calls").read_text()


def test_an_added_token_works_beside_the_old_one(start_cluster):
    clients = start_cluster()
    Path("tokens").write_text(f"write {OLD}\nwrite {NEW}\n")
    assert reload().returncode == 0
    assert try_token(clients, OLD) == try_token(clients, NEW) == [200] * 3


def test_variables_that_the_nodes_tolerate_do_not_stop_the_trial_node(start_cluster):
    """Each resembles an option, and is accepted only because that option is set too."""
    start_cluster()
    set_variables("node1", COUNTER_TIME_ZONE="UTC", **dict.fromkeys(MISTYPED_VARIABLES, "other"))
    result = reload()
    assert result.returncode == 0, result.stderr


def test_a_mistake_recreates_no_node(start_cluster):
    clients = start_cluster()
    for tokens, old_token, error in [
        (f"wirte {NEW}\n", OLD, "--token-file, line 1"),
        (f"write {NEW}\nread {OLD}\n", OLD, "OLD_TOKEN would still work"),
        (f"write {NEW}\n", "mistyped", "no node accepts OLD_TOKEN"),
        (f"write {NEW}\n", "", "set OLD_TOKEN"),
    ]:
        Path("tokens").write_text(tokens)
        result = reload(OLD_TOKEN=old_token)
        assert result.returncode == 1
        assert error in result.stderr
        assert "This run has changed nothing" in result.stderr
    assert list_recreated() == []
    assert try_token(clients, OLD) == [200] * 3


def test_no_node_is_recreated_while_another_is_down(start_cluster):
    start_cluster()
    run_program("docker", "compose", "kill", "node3")
    result = reload()
    assert result.returncode == 1
    assert "node3 is not ready" in result.stderr
    assert list_recreated() == []


def test_a_node_that_its_peers_refuse_stops_the_reload(start_cluster):
    _, *others = start_cluster()
    Path("secret").write_text(os.urandom(32).hex())
    result = reload(CHECK_WAIT_S="3")
    assert result.returncode == 1
    assert "It has stopped at node1" in result.stderr
    assert list_recreated() == ["node1"]
    wait_until(lambda: others[0].post("/increment?acks=2", headers=sign(OLD)).status_code == 200)


def test_a_node_that_is_ready_without_its_peers_stops_the_reload(start_cluster):
    start_cluster()
    [port] = find_free_ports(1)
    set_variables(
        "node1",
        COUNTER_PORT=port,
        COUNTER_DATA="/data/new.db",
        COUNTER_PEERS=UNREACHABLE,
        COUNTER_JOIN_TIMEOUT="1",
    )
    result = reload()
    assert result.returncode == 1
    assert "node1 has not rejoined" in result.stderr
    assert list_recreated() == ["node1"]


def test_a_node_that_still_accepts_the_old_token_fails_the_reload(start_cluster):
    start_cluster()
    Path("own-tokens").write_text(f"write {OLD}\n")
    set_variables("node3", COUNTER_TOKEN_FILE="own-tokens")
    Path("tokens").write_text(f"write {NEW}\n")
    result = reload(OLD_TOKEN=OLD)
    assert result.returncode == 1
    assert result.stderr.startswith("node3 200\n")
