"""Start-up and supervision in a degraded environment."""

import ast
import gc
import os
import signal
import subprocess
import sys
import zipapp

import pytest

from counter.system import portability, process
from tests.helpers import DEADLINE_S, PROGRAM, write_private

# A sitecustomize module that removes the parts of the standard library that Windows lacks.
HIDE_POSIX = """
import os, select, signal, socket, sys
sys.modules.update(ctypes=None, fcntl=None, resource=None)
del os.statvfs, os.fstatvfs, os.geteuid, select.poll, socket.AF_UNIX
del signal.pthread_sigmask, signal.sigwait, signal.SIGHUP
"""

# Each of these snippets injects a fault into a node before its main() runs.
CRASH_A_THREAD = """
def crash(self):
    raise MemoryError
Server.service_actions = crash
"""
RUN_OUT_OF_MEMORY_IN_A_WRITE = """
import socket
from counter.store import CounterStore
CounterStore.increment = lambda *args, **kwargs: bytes(2**60)
def send_a_write(self):
    with socket.create_connection(self.server_address) as client:
        client.sendall(b"POST /increment HTTP/1.0\\r\\n\\r\\n")
    Server.service_actions = original
original = Server.service_actions
Server.service_actions = send_a_write
"""
RUN_OUT_OF_THREADS = "threading.stack_size(2**60)"


def run_python(*arguments):
    command = [sys.executable, *arguments]
    return subprocess.run(
        command, cwd=PROGRAM.parent, capture_output=True, text=True, timeout=DEADLINE_S
    )


def test_node_runs_without_posix_only_calls(start_process, tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(HIDE_POSIX)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    secret = write_private(tmp_path / "secret", "s" * 32)
    node = start_process("--data", tmp_path / "data", "--secret-file", secret)
    assert node.client.post("/increment?durable=true&timeout=60").json()["durable"]
    metrics = node.client.get("/metrics")
    assert metrics.ok
    assert "process_max_fds" not in metrics.text
    node.send_signal(signal.SIGTERM)
    assert node.wait() == 0


def test_node_runs_from_a_zip_file(start_process, tmp_path):
    def is_server_file(path):
        return path.parts[0] == "counter" or path.parts[0].endswith(".py")

    archive = tmp_path / "counter.pyz"
    zipapp.create_archive(
        PROGRAM.parent, archive, main="counter_server:main", filter=is_server_file
    )
    node = start_process(program=(sys.executable, archive)).client
    assert "dashboard/main.js" in node.get("/", headers={"Accept": "text/html"}).text
    assert "/increment" in node.get("/openapi.json").json()["paths"]


def test_old_python_is_reported_in_one_line():
    ast.parse(PROGRAM.read_bytes(), feature_version=(3, 8))  # or the check would never run
    result = run_python("-c", "import sys; sys.version_info = (3, 9); import counter_server")
    assert result.returncode == 1
    (line,) = result.stderr.splitlines()
    assert line.startswith("Python 3.10 or later is required")


def test_missing_dependency_is_reported_in_one_line():
    result = run_python("-S", "-E", PROGRAM)  # -S hides site-packages
    assert result.returncode == 1
    (line,) = result.stderr.splitlines()
    assert line.startswith("requests is not installed; run: ")


@pytest.mark.parametrize(
    "fault",
    [CRASH_A_THREAD, RUN_OUT_OF_MEMORY_IN_A_WRITE, RUN_OUT_OF_THREADS],
    ids=["crash", "no-memory", "no-threads"],
)
def test_node_exits_with_an_error_when_a_thread_fails(fault):
    script = [
        "import threading, counter_server",
        "from counter_server import CounterServer as Server",
        fault,
        "raise SystemExit(counter_server.main(['--port=0']))",
    ]
    result = run_python("-c", "\n".join(script))
    assert result.returncode == 1
    assert "CRITICAL counter.server: exiting" in result.stderr


@pytest.mark.parametrize("fcntl", [portability.fcntl, None], ids=["fcntl", "fallback"])
def test_lock_file_is_exclusive(monkeypatch, tmp_path, fcntl):
    monkeypatch.setattr(portability, "fcntl", fcntl)
    path = str(tmp_path / "lock")
    with portability.lock_file(path), pytest.raises(BlockingIOError):
        portability.lock_file(path)
    portability.lock_file(path).close()


@pytest.mark.parametrize(("threshold_s", "freezes"), [(0, True), (float("inf"), False)])
def test_only_a_slow_garbage_collection_freezes_objects(monkeypatch, threshold_s, freezes):
    """Frozen reference cycles are never freed, so routine freezing would leak."""
    calls = []
    monkeypatch.setattr(process, "MAX_GC_PAUSE_S", threshold_s)
    monkeypatch.setattr(gc, "freeze", lambda: calls.append("freeze"))
    process.shorten_gc_pauses()
    gc.collect()
    gc.callbacks.pop()
    assert bool(calls) == freezes
