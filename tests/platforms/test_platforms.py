"""Windows nodes under Wine, beside Linux ones. .ci/install-windows-python provides the Python.

Wine runs the real Windows build of Python, but it is not Windows. For example, it never lets two
processes share a port, and it cannot send Ctrl-Break to another process.
"""

import contextlib
import re
import shutil
import signal
import subprocess
from pathlib import PureWindowsPath

import pytest

from counter.http.connections import RESERVED_CONNECTIONS
from tests.helpers import DEADLINE_S, PROGRAM, connect, require_program, wait_until

pytestmark = pytest.mark.heavy

# Skips the check of Python's version, since CI's Python for Windows is one release behind.
RUN_MAIN = "import sys, counter_server; sys.exit(counter_server.main())"

# Runs a node that receives Ctrl-Break as soon as a file named "stop" exists.
BREAK_ON_REQUEST = """
import os, signal, sys, threading, time, counter_server

def break_on_request():
    while not os.path.exists("stop"):
        time.sleep(0.05)
    signal.raise_signal(signal.SIGBREAK)

threading.Thread(target=break_on_request, daemon=True).start()
sys.exit(counter_server.main())
"""


@pytest.fixture(scope="module")
def python():
    """The command that runs Python for Windows."""
    command = require_program("windows-python")
    # The first process starts Wine's services, which would keep a node's log pipe open.
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    script = "import sys; print('up', flush=True); sys.stdin.read()"
    with subprocess.Popen([command, "-c", script], **pipes) as first:
        assert b"up\r\n" in first.stdout
        yield command


@pytest.fixture(scope="module")
def client_folder(tmp_path_factory):
    """A copy of the client without the keyword `lazy`, which CI's Python for Windows lacks."""
    folder = tmp_path_factory.mktemp("client")
    shutil.copytree(PROGRAM.parent / "client" / "counter_client", folder / "counter_client")
    for path in folder.rglob("*.py"):
        source = path.read_text("utf-8")
        path.write_text(re.sub("(?m)^lazy (?=from |import )", "", source), "utf-8")
    return folder


@pytest.fixture(autouse=True)
def import_path(monkeypatch, client_folder):
    """Let Python for Windows find the server and the client."""
    folders = map(to_windows_path, [PROGRAM.parent, client_folder])
    monkeypatch.setenv("PYTHONPATH", ";".join(map(str, folders)))


@pytest.fixture
def start_on_windows(python, start_process):
    """Like `start_process`, but for a Windows node."""
    return lambda *arguments: start_process(*arguments, program=(python, "-c", RUN_MAIN))


def to_windows_path(path):
    return PureWindowsPath("Z:", path)  # Wine shows the root directory as drive Z


def test_windows_and_linux_nodes_form_a_cluster(start_on_windows, start_process):
    first = start_on_windows()
    linux = start_process("--peers", first.client.address)
    last = start_on_windows("--peers", linux.client.address)
    nodes = [first.client, linux.client, last.client]
    wait_until(lambda: all(len(node.list_active_peers()) == 2 for node in nodes))
    wait_until(lambda: all(node.get("/readyz").ok for node in nodes))

    for count in range(1, 31):
        writer, reader = nodes[count % 3], nodes[(count + 1) % 3]
        assert writer.post("/increment").ok
        assert reader.get("/count?fresh=true&timeout=60").json()["count"] == count
    assert first.client.get("/", headers={"Accept": "text/html"}).ok

    assert last.client.post("/increment").ok
    last.send_signal(signal.SIGINT)  # Wine turns this into Ctrl-C
    assert last.wait() == 0
    assert linux.client.get("/count?fresh=active&timeout=60").json()["count"] == 31


def test_data_file_survives_a_crash_and_loads_on_linux(start_on_windows, start_process, tmp_path):
    data = tmp_path / "counts.db"
    for count in (1, 2):
        process = start_on_windows("--data", to_windows_path(data))
        assert process.client.post("/increment?durable=true&timeout=60").json()["count"] == count
        process.kill()
    assert start_process("--data", data).client.count() == 2


def test_ctrl_break_stops_a_node_gracefully(python, start_process, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    process = start_process(program=(python, "-c", BREAK_ON_REQUEST))
    (tmp_path / "stop").touch()
    assert process.wait() == 0
    assert "stopping" in process.log


def test_a_silent_connection_is_closed_to_make_room(start_on_windows):
    node = start_on_windows("--max-connections", 1).client
    with contextlib.ExitStack() as stack:
        silent = [stack.enter_context(connect(node)) for _ in range(1 + RESERVED_CONNECTIONS)]
        assert node.get("/healthz").ok
        with contextlib.suppress(ConnectionResetError):
            assert silent[0].recv(1) == b""


def test_days_are_local_with_the_tzdata_package(start_on_windows):
    node = start_on_windows("--time-zone", "Asia/Tokyo").client
    assert node.get("/time").json()["local"].endswith("+09:00")


def test_command_line_client_counts(python, start_process):
    node = start_process().client
    command = [python, "-m", "counter_client", "--servers", node.url, "incr", "café", "3"]
    result = subprocess.run(command, input="", capture_output=True, text=True, timeout=DEADLINE_S)
    assert (result.returncode, result.stdout) == (0, "3\n"), result.stderr
    assert node.count("café") == 3


def test_backup_restore_and_export_work_on_files_and_pipes(python, start_on_windows, tmp_path):
    def run(line, input=b""):
        command = [python, "-c", RUN_MAIN, *line.split(), "--data", "counts.db"]
        options = {"cwd": tmp_path, "capture_output": True, "timeout": DEADLINE_S}
        return subprocess.run(command, input=input, **options)

    node = start_on_windows("--data", to_windows_path(tmp_path / "counts.db"))
    assert node.client.post("/increment/orders?amount=42&durable=true&timeout=60").json()["durable"]
    assert run("backup backup.db").returncode == 0
    piped = run("backup -").stdout
    assert run("restore --check -", input=piped).returncode == 0
    assert b"is in use" in run("restore backup.db").stderr

    assert node.client.post("/increment/orders?durable=true&timeout=60").json()["durable"]
    node.send_signal(signal.SIGINT)
    assert node.wait() == 0
    assert run("restore -", input=piped).returncode == 0
    assert run("export counts.db").stdout == b"name,start,count\norders,,42\n"
    assert run("restore backup.db").returncode == 0
