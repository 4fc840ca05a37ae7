"""The `check` command, and the warnings at the start of a node."""

import io
import signal
import socket
import subprocess
import sys
from unittest.mock import Mock

import pytest
import requests

from counter.commands import check, run
from tests.helpers import DEADLINE_S, PROGRAM, UNREACHABLE


def test_check_passes_for_a_node_that_is_alive_but_not_ready(start_node, capsys):
    joining = start_node(peers=(UNREACHABLE,))
    assert check([f"--port={joining.server.server_port}"]) == 0
    assert capsys.readouterr().out == '{"status": "alive"}\n'


def test_check_with_wait_fails_for_a_node_that_is_not_ready_and_names_its_seed(start_node, capsys):
    joining = start_node(peers=(UNREACHABLE,))
    assert check([f"--port={joining.server.server_port}", "--wait=0.1"]) == 1
    assert UNREACHABLE in capsys.readouterr().err


def test_check_takes_the_nodes_options_from_the_environment(node, monkeypatch, capsys):
    monkeypatch.setenv("COUNTER_PORT", str(node.server.server_port))
    monkeypatch.setenv("http_proxy", f"http://{UNREACHABLE}")  # must be ignored
    assert check(["--wait=60", "--host=::", "--insecure"]) == 0
    assert capsys.readouterr().out == '{"status": "ready", "alone": true}\n'


def test_check_fails_if_no_node_responds(capsys):
    assert check(["--port=1"]) == 1
    assert capsys.readouterr().err.startswith("no response from http://127.0.0.1:1/healthz")


@pytest.mark.parametrize("options", [[], ["--wait=0.1"]])
@pytest.mark.parametrize("body", [b'{"status": "maintenance"}', b"{}", b"[]", b"back soon"])
def test_check_fails_if_another_program_has_the_port(monkeypatch, capsys, body, options):
    response = requests.Response()
    response.status_code, response.raw = 200, io.BytesIO(body)
    monkeypatch.setattr(requests.Session, "get", Mock(return_value=response))
    assert check(["--port=1", *options]) == 1
    assert "not from a node" in capsys.readouterr().err


@pytest.fixture
def read_startup_log(monkeypatch, caplog):
    """A function that returns what a node with the given arguments logs before it serves."""
    monkeypatch.setattr("counter.process.logs.configure", lambda *_: None)

    def read(*arguments):
        assert run(list(arguments), serve=lambda _: True) == 0
        return caplog.text

    return read


@pytest.mark.parametrize("variable", ["COUNTER_TOKEN", "COUNTER_TOKENS"])
def test_a_node_warns_of_a_variable_that_does_not_protect_it(
    monkeypatch, read_startup_log, variable
):
    monkeypatch.setenv(variable, "9f86d0")
    assert variable in read_startup_log()


def test_check_skips_the_checks_that_matter_only_for_serving(node, monkeypatch):
    monkeypatch.setenv("COUNTER_PEERS", UNREACHABLE)
    monkeypatch.setenv("COUNTER_TOKEN_FILE", "the-token-of-a-client")
    assert check([f"--port={node.server.server_port}", "--heartbeat-interval=6"]) == 0


@pytest.mark.skipif(sys.platform == "win32", reason="Windows cannot block a signal")
@pytest.mark.parametrize(
    "line",
    ["check --port 1 --wait 600", "backup - --data a.db", "restore - --data a.db", "export -"],
)
def test_a_subcommand_obeys_a_sigterm_that_was_blocked_at_its_start(tmp_path, line):
    """The image starts every command with SIGTERM blocked."""
    command = [sys.executable, PROGRAM, *line.split()]
    pipes = {"stdin": subprocess.PIPE, "stderr": subprocess.PIPE}
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    try:
        process = subprocess.Popen(command, cwd=tmp_path, **pipes)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)

    try:
        process.terminate()
        _, errors = process.communicate(timeout=DEADLINE_S)
    finally:
        process.kill()
    assert process.returncode == 1
    assert errors.startswith(b"interrupted")


def test_check_dies_of_ctrl_c():
    """A shell abandons a loop, such as a rolling restart, only if its child dies of the signal."""
    with socket.create_server(("127.0.0.1", 0)) as silent_node:
        silent_node.settimeout(DEADLINE_S)
        _, port = silent_node.getsockname()
        with subprocess.Popen([sys.executable, PROGRAM, "check", f"--port={port}"]) as process:
            connection, _ = silent_node.accept()
            with connection:
                process.send_signal(signal.SIGINT)
                assert process.wait(DEADLINE_S) == -signal.SIGINT
