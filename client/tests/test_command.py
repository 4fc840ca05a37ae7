"""The command `counter`."""

import itertools
import json
import os
import pty
import re
import shlex
import signal
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from counter_client import Counters, MayHaveCounted, Unreachable, __version__, main
from scripted_node import COUNTED, CUT, HANG, ID, answer

CLIENT = Path(__file__).parents[1]


@pytest.fixture
def run(shared_node, monkeypatch, capsys):
    """Return a function that runs the command, and returns (status, output, errors)."""
    monkeypatch.setenv("COUNTER_SERVERS", shared_node)

    def run(*arguments):
        capsys.readouterr()
        try:
            status = main([str(argument) for argument in arguments])
        except SystemExit as error:  # from argparse
            status = error.code
        output, errors = capsys.readouterr()
        return status, output, errors

    return run


def test_counters_are_counted_and_listed(run):
    assert run("incr", "shop/orders") == (0, "1\n", "")
    assert run("incr", "shop/orders", -5, "--key", "k")[1] == "-4\n"
    assert run("incr", "shop/orders", -5, "--key", "k")[1] == "-4\n"
    assert run("incr", "shop/visits@1d:400", 7)[1] == "7\n"
    assert run("get", "shop/orders", "--fresh")[1] == "-4\n"
    assert run("get", "shop/orders", "--fresh=active")[1] == "-4\n"
    assert run("get", "shop/orders", "shop/none")[1] == "shop/orders\t-4\nshop/none\t0\n"
    assert run("top", "shop/", "-n", 1)[1] == "shop/visits@1d:400\t7\n"
    assert run("ls", "shop/")[1] == "shop/orders\t-4\nshop/visits@1d:400\t7\n"
    assert run("--json", "ls", "shop/o")[1] == '{"shop/orders": -4}\n'
    assert run("reset", "shop/orders", "--to", 3)[1] == "3\n"
    assert run("export", "shop/")[1] == '{"name": "shop/orders", "count": 3}\n'
    start, count = (
        run("history", "shop/visits@1d:400", "--last", 2)[1].splitlines()[1].split("\t")
    )
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT00:00:00Z", start) and count == "7"


def test_json_has_the_id(run):
    details = json.loads(run("incr", "json", "--json", "--acks", 1)[1])
    assert details.pop("id")
    assert details["name"] == "json" and details["count"] == 1


LOST = answer(504, {"type": "/problems/peers-lost", "detail": "b is lost"})

# (exit status, answer of the node, arguments, a part of the error)
FAILURES = [
    (1, answer(403, {"detail": "only reading"}), ["incr", "x"], "only reading"),
    (2, None, ["incr"], "required: NAME"),
    (2, None, ["incr", "x", "--token-file", "/none"], "No such file"),
    (2, None, ["get", "x", "--servers", "ftp://x"], "not the URL of a node"),
    (2, None, ["get", ""], "the name of a counter is empty"),
    (2, None, ["history", "x/y"], "history needs a counter with windows, such as NAME@1d"),
    (
        4,
        answer(202, {"id": ID, "count": 5, "acks": 1}),
        ["incr", "x", "--acks", "3"],
        "counted",
    ),
    (1, LOST, ["get", "x", "--fresh"], "counter: b is lost"),
    (69, answer(503), ["incr", "x"], "no node has accepted"),
    (69, None, ["get", "x", "--servers", "127.0.0.1:1"], "--servers or COUNTER_SERVERS"),
    (75, CUT, ["incr", "x y"], "to complete it, run: counter incr 'x y'"),
]


@pytest.mark.parametrize("status, action, arguments, message", FAILURES)
def test_exit_statuses(
    run, script, monkeypatch, one_round, status, action, arguments, message
):
    if action is not None:
        monkeypatch.setenv("COUNTER_SERVERS", str(script(action)))
    actual_status, output, errors = run(*arguments)
    assert (actual_status, output) == (status, "")
    assert message in errors


@pytest.mark.parametrize("options", [[], ["--key", ""]])  # "" is an unset variable
def test_the_printed_command_completes_it(run, script, one_round, options):
    """It has the key of the first try."""
    node = script(CUT, COUNTED)
    _, _, errors = run("incr", "x", "--servers", node, *options)
    _, *arguments = shlex.split(errors.rpartition("run: ")[2])
    assert run(*arguments) == (0, "7\n", "")
    keys = [headers["Idempotency-Key"] for _, headers, _ in node.requests]
    assert keys == [keys[0]] * 2


def test_status_says_what_is_wrong(run, script, monkeypatch):
    status, output, _ = run("status")
    assert status == 0
    assert re.fullmatch(r"http://\S+\tready\t\S+\tpeers up to date: 0\tno data file\n", output)

    own = {"id": "a", "version": "1", "data": {"ok": False, "lag_s": 7.1, "error": "full"}}
    peers = [{"id": "b", "address": "10.0.0.2:8080", "state": "lost", "unconfirmed": None}]
    view = answer(200, {"self": own, "peers": peers})
    metrics = b"HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4\r\n"
    metrics += b"Connection: close\r\n\r\n"
    metrics += b"counter_counters 90\ncounter_counters_limit 100\n"
    not_ready = answer(503, {"detail": "it waits for 10.0.0.2:8080"})
    node = script(view, view, not_ready, metrics)
    monkeypatch.setenv("COUNTER_SERVERS", str(node))
    status, output, _ = run("status", "-q")
    assert status == 3
    assert output == (
        f"{node}\tnot ready\t1\tpeers 0 increments behind\tfile 7 s behind\n"
        f"! {node} has lost 10.0.0.2:8080\n"
        f"! {node}: it waits for 10.0.0.2:8080\n"
        f"! {node} cannot write its file: full\n"
        f"! {node} has 90 of at most 100 counters\n"
    )


def test_status_waits_for_a_node(run, script, monkeypatch, one_round):
    view = answer(200, {"self": {"id": "a", "version": "1", "data": None}, "peers": []})
    node = script(answer(503), view, view, answer(200, {"status": "ready"}), view)
    monkeypatch.setenv("COUNTER_SERVERS", str(node))
    assert run("status", "--wait", 60)[0] == 0


@pytest.mark.parametrize("wait_s", range(1, 4))
def test_status_gives_up_at_any_moment(run, monkeypatch, wait_s):
    """The time may be over at each look at the clock, which shows a second more each time."""
    clock = SimpleNamespace(monotonic=itertools.count().__next__, sleep=lambda _: None)
    monkeypatch.setattr("counter_client.time", clock)
    monkeypatch.setattr("counter_client.inspect_nodes", Mock(side_effect=Unreachable))
    assert run("status", "--wait", wait_s)[0] == 69


def test_a_file_is_imported_once(run, tmp_path):
    """The nodes know that without any key, which they would forget."""
    lines = [f"import/{number},{number}" for number in range(1, 1501)]
    file = tmp_path / "counts.csv"
    file.write_text("\n".join(["name,count", *lines]))
    total = sum(range(1501))
    assert run("import", file, "--dry-run")[1].endswith("0 before, 0 now\n")
    status, output, errors = run("import", file)
    assert (status, errors) == (0, "")
    assert output.endswith(f"0 before, {total:,} now\n")
    assert run("import", file)[1].endswith(f"{total:,} before, {total:,} now\n")
    assert run("import", file, "--source", "b")[1].endswith(
        f"{total:,} before, {2 * total:,} now\n"
    )


def test_an_import_goes_on_where_it_stopped(run, tmp_path, monkeypatch):
    """A request counts names and says so, or does neither, even if the names are long."""
    monkeypatch.setattr("counter_client.BODY_MAX", 100)  # five names and the marker
    file = tmp_path / "counts.csv"
    file.write_text("\n".join(f"part/{number},1" for number in range(10)))
    write = Counters._write
    requests = []

    def fail_once(self, request, deadline_s):
        requests.append(request)
        if len(requests) == 2:
            raise MayHaveCounted("no answer")
        return write(self, request, deadline_s)

    monkeypatch.setattr(Counters, "_write", fail_once)
    status, _, errors = run("import", file)
    assert status == 75
    assert errors.endswith(f"run: counter import {file}\n")
    assert run("import", file)[1].endswith("5 before, 10 now\n")
    assert len(requests) == 3


def test_all_wrong_lines_are_reported_at_once(run, tmp_path):
    file = tmp_path / "counts.csv"
    file.write_text(
        'ok,1\na,x\n{"name": "b"}\n{"name": "c", "count": 1.5}\nok,2\na/../b,3\nd\n'
        '{"name": 5, "count": 1}\n'
    )
    status, output, errors = run("import", file)
    assert (status, output) == (1, "")
    numbers = re.findall(r"^line (\d)", errors, re.MULTILINE)
    assert numbers == ["2", "3", "4", "5", "7", "8"]
    assert "line 7, d: write NAME,COUNT\n" in errors
    assert "a/../b: a counter name" in errors
    assert run("get", "ok")[1] == "0\n"


def test_a_command_runs_when_a_count_is_reached(run):
    run("incr", "goal", 5)
    status, _, _ = run("watch", "goal", "--until", 5, "--", "sh", "-c", "exit 7")
    assert status == 7


def test_requests_are_printed_for_curl(run, monkeypatch):
    monkeypatch.setenv("COUNTER_TOKEN", "secret")
    command = [sys.executable, "-m", "counter_client", "incr", "über", "--debug"]
    done = subprocess.run(command, cwd=CLIENT, capture_output=True, text=True)
    assert done.stdout == "1\n"
    curl = done.stderr.removeprefix("counter: ")
    assert "secret" not in curl
    assert (
        json.loads(subprocess.run(curl, shell=True, capture_output=True).stdout)["count"] == 1
    )


def test_words_are_completed(run):
    run("incr", "complete-me")
    assert run("completion", "bash", "counter hi")[1] == "history\n"
    assert run("completion", "bash", "counter get complete-")[1] == "complete-me\n"
    assert "--acks\n" in run("completion", "bash", "counter incr --a")[1]


def test_bash_completes_names_with_colons(shared_node, connect, tmp_path):
    """Bash divides words at colons and hands over the last part."""
    connect(shared_node).increment("a:b:c@1d")
    (tmp_path / "counter").write_text(
        f'#!/bin/sh\nexec {sys.executable} {CLIENT}/counter_client.py "$@"'
    )
    (tmp_path / "counter").chmod(0o755)
    script = """
        source <(counter completion bash)
        COMP_LINE='counter get a:b:' COMP_POINT=16
        _counter counter '' ':'
        echo "${COMPREPLY[@]}"
    """
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "COUNTER_SERVERS": shared_node}
    done = subprocess.run(
        ["bash", "-c", script], capture_output=True, text=True, env=environment
    )
    assert (done.stdout, done.stderr) == ("c@1d\n", "")


def test_the_end_of_a_pipe_is_no_error(shared_node):
    """As in `counter watch NAME | head -1`."""
    command = f"{sys.executable} {CLIENT}/counter_client.py ls --servers {shared_node} | true"
    done = subprocess.run(command, shell=True, capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")


def read_progress(arguments):
    """Run a command on a terminal of 80 columns, and return its first line of progress."""
    process, terminal = pty.fork()
    if process == 0:
        os.environ["COLUMNS"] = "80"
        os.execv(sys.executable, [sys.executable, f"{CLIENT}/counter_client.py", *arguments])
    output = b""
    while output.count(b"\r\x1b[K") < 2:
        output += os.read(terminal, 10_000)
    os.kill(process, signal.SIGKILL)
    os.waitpid(process, 0)
    os.close(terminal)
    return output.decode().split("\r\x1b[K")[1]


@pytest.fixture
def waiting(script):
    """Return arguments for a command that waits until its time is over."""
    peer = {"id": "b", "address": "b" * 99, "state": "lost", "unconfirmed": None}
    view = {"self": {"id": "a", "version": "1", "data": None}, "peers": [peer]}
    return ["status", "--wait", "1.2", "--servers", str(script(answer(200, view)))]


def test_a_line_of_progress_fits_on_the_terminal(waiting):
    line = read_progress([*waiting, "--wait", "60"])
    assert line.startswith("waiting: ")
    assert len(line) == 79


def test_a_pipe_gets_no_progress(run, waiting):
    status, _, errors = run(*waiting)
    assert (status, errors) == (3, "")


def test_the_version_is_known(run):
    assert run("--version") == (0, f"counter {__version__}\n", "")


def test_ctrl_c_may_come_after_the_request_was_counted(script):
    node = script(HANG)
    command = [
        sys.executable,
        f"{CLIENT}/counter_client.py",
        "incr",
        "x",
        "--servers",
        str(node),
    ]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        while not node.requests:
            time.sleep(0.01)
        process.send_signal(2)
        errors = process.stderr.read()
    assert process.returncode == 130
    key = node.requests[0][1]["Idempotency-Key"]
    assert errors == (
        "counter: perhaps counted; to complete it, run: "
        f"counter incr x --servers {node} --key {key}\n"
    )
