"""The `counter` command."""

import io
import itertools
import json
import os
import re
import shlex
import signal
import subprocess
import sys
from datetime import datetime, timedelta, timezone
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import requests
from counter_client import Unreachable, __version__
from counter_client.testing import run_node
from scripted_node import COUNTED, CUT, HANG, INCREMENT_ID, response

from tests.helpers import run_program, wait_until

CLIENT = Path(__file__).parents[1]
COMMAND = [sys.executable, "-m", "counter_client"]


def test_incr_prints_the_new_value_and_counts_a_key_once(run):
    assert run("incr", "incr/orders") == (0, "1\n", "")
    assert run("incr", "incr/orders", -5, "--key", "k", "--key-ttl", 600).stdout == "-4\n"
    assert run("incr", "incr/orders", -5, "--key", "k").stdout == "-4\n"


def test_get_prints_one_value_or_a_table(run):
    run("incr", "get/orders", -4)
    assert run("get", "get/orders", "--fresh").stdout == "-4\n"
    assert run("get", "get/orders", "--fresh=active").stdout == "-4\n"
    assert run("get", "get/orders", "get/none").stdout == "get/orders\t-4\nget/none\t0\n"


def test_top_ls_and_export_list_the_counters_with_a_prefix(run):
    run("incr", "shop/orders", -4)
    run("incr", "shop/visits@1d:400", 7)
    assert run("top", "shop/", "-n", 1).stdout == "shop/visits@1d:400\t7\n"
    assert run("ls", "shop/").stdout == "shop/orders\t-4\nshop/visits@1d:400\t7\n"
    assert run("--json", "ls", "shop/o").stdout == '{"shop/orders": -4}\n'
    assert run("export", "shop/o").stdout == "name,start,count\nshop/orders,,-4\n"


def test_reset_sets_the_value(run):
    run("incr", "reset/orders", -4)
    assert run("reset", "reset/orders", "--to", 3).stdout == "3\n"
    assert run("export", "reset/").stdout == "name,start,count\nreset/orders,,3\n"


def test_history_lists_the_current_window_last(run):
    assert run("incr", "history/visits@1d:400", 7).stdout == "7\n"
    _yesterday, today = run("history", "history/visits@1d:400", "--last", 2).stdout.splitlines()
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT00:00:00Z\t7", today)


def days_ago(days):
    return datetime.now(timezone.utc).date() - timedelta(days)


def test_reads_take_a_period(run):
    for name, amount, days in [("a", 1, 0), ("a", 20, 2), ("b", 300, 1), ("b", 4000, 9)]:
        run("incr", f"period/{name}@1d", amount, "--at", days_ago(days))
    run("incr", "period/a@1h")
    week = ["period/", "--window", "1d", "--last", 7, "--fresh"]
    assert run("ls", *week).stdout == "period/a@1d:400\t21\nperiod/b@1d:400\t300\n"
    assert run("top", *week, "-n", 1).stdout == "period/b@1d:400\t300\n"
    assert run("sum", *week).stdout == "321\n"
    assert run("sum", *week, "--by-window").stdout.split()[1::2][-3:] == ["20", "300", "1"]
    assert json.loads(run("sum", *week, "--json").stdout)["counters"] == 2
    assert run("get", "period/b@1d", "--at", days_ago(9)).stdout == "4000\n"
    assert run("get", "period/b@1d", "--from", days_ago(9)).stdout == "4300\n"
    yesterday = ["--from", days_ago(1), "--to", days_ago(0)]
    assert run("history", "period/b@1d", *yesterday).stdout == f"{days_ago(1)}T00:00:00Z\t300\n"
    rows = run("export", "period/b", *yesterday).stdout
    assert rows == f"name,start,count\nperiod/b@1d:400,{days_ago(1)}T00:00:00Z,300\n"


def test_incr_respects_bounds(run):
    assert run("incr", "bounded", 5, "--max", 5).stdout == "5\n"
    assert run("incr", "bounded", "--max", 5).status == 1
    assert run("incr", "bounded", -6, "--min", 0).status == 1


def test_reset_and_delete_correct_windows(run):
    run("reset", "corrected@1d", "--to", 7, "--at", days_ago(3))
    assert run("get", "corrected@1d", "--last", 4).stdout == "7\n"
    assert run("delete", "corrected@1d") == (0, "", "")
    assert run("ls", "corrected").stdout == ""


@pytest.mark.parametrize("answer, flags, left", [("n", [], 2), ("y", [], 0), ("", ["--yes"], 0)])
def test_delete_by_prefix_needs_confirmation(run, monkeypatch, answer, flags, left):
    for name in ("drafts/a", "drafts/b@1d", "drafts-kept"):
        run("incr", name)
    monkeypatch.setattr(sys, "stdin", io.StringIO(f"{answer}\n"))
    assert run("delete", "--prefix", "drafts/", *flags).status == (1 if left else 0)
    assert len(run("ls", "drafts").stdout.splitlines()) == left + 1


def test_delete_by_prefix_says_how_far_it_got(run, scripted_node):
    listing = response(200, {"counts": {"a": 1, "b": 1}, "next": None})
    node = scripted_node(listing, COUNTED, response(507))
    status, _, errors = run("delete", "--prefix", "x", "--yes", "--servers", node)
    assert status == 75
    assert "stopped after deleting 1 of 2 counters" in errors
    assert "to retry safely, run: counter delete --prefix x" in errors


def test_json_has_the_id(run):
    details = json.loads(run("incr", "json", "--json", "--acks", 1).stdout)
    assert details.pop("id")
    assert details["name"] == "json" and details["count"] == 1


PEERS_DEAD = response(504, {"type": "/problems/peers-dead", "detail": "b is dead"})

# Each case is (exit status, scripted action, arguments, expected message). A case without an
# action runs against a real node.
FAILURES = [
    (1, response(403, {"detail": "read-only"}), ["incr", "x"], "read-only"),
    (2, None, ["incr"], "Missing argument 'NAME'"),
    (2, None, ["incr", "--durabel"], "No such option"),
    (2, None, ["incr", "x", "--token-file", "/none"], "No such file"),
    (2, None, ["get", "x", "--servers", "ftp://x"], "invalid server URL"),
    (2, response(400), ["watch", "x", "--", "true"], "requires --until"),
    (2, None, ["delete", "--prefix", "", "--yes"], "non-empty --prefix"),
    (75, CUT, ["delete", "x"], "to retry safely, run: counter delete x --key"),
    (2, None, ["get", ""], "the counter name is empty"),
    (2, None, ["history", "x/y"], "history needs a windowed counter, such as NAME@1d"),
    (
        4,
        response(202, {"id": INCREMENT_ID, "count": 5, "acks": 1}),
        ["incr", "x", "--acks", "3"],
        "counted",
    ),
    (1, PEERS_DEAD, ["get", "x", "--fresh"], "counter: b is dead"),
    (69, response(503), ["incr", "x"], "no node accepted"),
    (69, None, ["get", "x", "--servers", "127.0.0.1:1"], "--servers or COUNTER_SERVERS"),
    (75, CUT, ["incr", "x y"], "to retry safely, run: counter incr 'x y'"),
]


@pytest.mark.parametrize("status, action, arguments, message", FAILURES)
def test_exit_statuses(
    run, scripted_node, monkeypatch, one_round, status, action, arguments, message
):
    if action is not None:
        monkeypatch.setenv("COUNTER_SERVERS", str(scripted_node(action)))
    actual_status, output, errors = run(*arguments)
    assert (actual_status, output) == (status, "")
    assert message in errors


@pytest.mark.parametrize("options", [[], ["--key", ""]])  # "" comes from `--key "$UNSET"`
def test_suggested_retry_reuses_the_key(run, scripted_node, one_round, options):
    node = scripted_node(CUT, COUNTED)
    errors = run("incr", "x", "--servers", node, *options).stderr
    _message, suggestion = errors.split("to retry safely, run: ")
    _program, *arguments = shlex.split(suggestion)
    assert run(*arguments) == (0, "7\n", "")
    assert node.keys == [node.keys[0]] * 2


def test_status_of_a_healthy_node(run):
    status, output, _ = run("status")
    assert status == 0
    assert re.fullmatch(r"http://\S+\tready\t\S+\t0 of 0 peers in sync\tno data file\n", output)


def test_status_reports_problems(run, scripted_node, monkeypatch):
    own = {
        "id": "a",
        "address": "",
        "version": "1",
        "data": {"ok": False, "lag_s": 7.1, "error": "full"},
    }
    peers = [{"id": "b", "address": "10.0.0.2:8080", "state": "dead", "unconfirmed": None}]
    view = response(200, {"self": own, "peers": peers})
    metrics = b"HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4\r\n"
    metrics += b"Connection: close\r\n\r\n"
    metrics += b"counter_counters 90\ncounter_counters_limit 100\n"
    not_ready = response(503, {"detail": "waiting for 10.0.0.2:8080"})
    node = scripted_node(view, view, not_ready, metrics)
    monkeypatch.setenv("COUNTER_SERVERS", str(node))
    status, output, _ = run("status", "-q")
    assert status == 3
    assert output == (
        f"{node}\tnot ready\t1\t0 of 1 peers in sync\tfile 7 s behind\n"
        f"! {node} cannot reach 10.0.0.2:8080\n"
        f"! {node}: waiting for 10.0.0.2:8080\n"
        f"! {node} cannot write its data file: full\n"
        f"! {node} is using 90 of 100 counters\n"
    )


def test_status_reports_writes_that_were_rejected_at_a_limit(run):
    with run_node("--max-counters", "1") as url:
        requests.post(f"{url}/increments", json={"a": 1, "b": 1}, timeout=60)
        status, output, _ = run("status", "--servers", url)
    assert status == 3
    assert f"! {url} is rejecting writes: this node has used all of --max-counters\n" in output


def test_status_reports_a_failed_capacity_check(run, scripted_node):
    own = {"id": "a", "address": "", "version": "1", "data": None}
    view = response(200, {"self": own, "peers": []})
    ready = response(200, {"status": "ready"})
    node = scripted_node(view, view, ready, response(503, {"detail": "busy"}))
    status, output, _ = run("status", "--servers", node)
    assert status == 3
    assert f"! cannot check the capacity of {node}: busy\n" in output


def test_status_through_a_proxy_lists_the_nodes_behind_it(run, scripted_node, shared_cluster):
    view = requests.get(f"{shared_cluster[0]}/peers").json()
    proxy = scripted_node(response(200, view), response(200, view), response(403))
    status, output, _ = run("status", "--servers", proxy)
    assert status == 0
    assert [line.split()[0] for line in output.splitlines()] == sorted(shared_cluster)


def test_status_explains_a_proxy_whose_nodes_are_out_of_reach(run, scripted_node):
    own = {"id": "a", "address": "127.0.0.1:1", "version": "1", "data": None}
    view = response(200, {"self": own, "peers": []})
    proxy = scripted_node(view, view, response(200, {"status": "ready"}), response(403))
    status, output, _ = run("status", "--servers", proxy)
    assert (status, output) == (3, f"! {proxy} is a proxy; give --servers the nodes' own URLs\n")


def test_status_waits_for_a_node_that_finds_its_peers_meanwhile(run, scripted_node):
    own = {"id": "a", "address": "", "version": __version__, "data": None}
    peer = {"id": "b", "address": "", "state": "active", "unconfirmed": 0}
    alone = response(200, {"self": own, "peers": []})
    joined = response(200, {"self": own, "peers": [peer]})
    ready = response(200, {"status": "ready", "alone": False})
    metrics = response(200, {})
    node = scripted_node(alone, alone, ready, metrics, joined, joined, ready, metrics)
    status, output, _ = run("status", "--wait", 60, "--servers", node)
    assert status == 0
    assert "1 of 1 peers" in output


def test_status_waits_for_a_node(run, scripted_node, monkeypatch, one_round, caplog):
    view = response(
        200, {"self": {"id": "a", "address": "", "version": "1", "data": None}, "peers": []}
    )
    node = scripted_node(response(503), view, view, response(200, {"status": "ready"}), view)
    monkeypatch.setenv("COUNTER_SERVERS", str(node))
    assert run("status", "--wait", 60).status == 0
    assert caplog.records == []


@pytest.mark.parametrize("wait_s", range(1, 4))
def test_status_wait_times_out(run, monkeypatch, wait_s):
    """The clock advances on every reading, so the deadline can pass between any two."""
    clock = SimpleNamespace(monotonic=itertools.count().__next__, sleep=lambda _: None)
    monkeypatch.setattr("counter_client.cli.status.time", clock)
    monkeypatch.setattr("counter_client.cli.status.inspect_cluster", Mock(side_effect=Unreachable))
    assert run("status", "--wait", wait_s).status == 69


def test_forget_removes_a_dead_peer_by_address(run, monkeypatch):
    with run_node("--peer-timeout", "2") as url:
        monkeypatch.setenv("COUNTER_SERVERS", url)
        with run_node("--peers", url.removeprefix("http://")) as peer:
            wait_until(lambda: "1 of 1 peers" in run("status").stdout)
            assert "dead peers: none" in run("forget", peer).stderr
        wait_until(lambda: run("forget", peer.removeprefix("http://")).status == 0)
        assert run("get", "x", "--fresh") == (0, "0\n", "")


def test_watch_runs_a_command_at_the_threshold(run):
    run("incr", "goal", 5)
    status, _, _ = run("watch", "goal", "--until", 5, "--", "sh", "-c", "exit 7")
    assert status == 7


def test_debug_logs_a_working_curl_command(run, monkeypatch):
    monkeypatch.setenv("COUNTER_TOKEN", "secret")
    command = [*COMMAND, "incr", "über", "--debug"]
    done = subprocess.run(command, cwd=CLIENT, capture_output=True, text=True)
    assert done.stdout == "1\n"
    curl = done.stderr.removeprefix("counter: ")
    assert "secret" not in curl
    assert json.loads(subprocess.run(curl, shell=True, capture_output=True).stdout)["count"] == 1


@pytest.fixture
def unhealthy_status(scripted_node):
    """Arguments for a `status --wait` that never sees a healthy cluster."""
    peer = {"id": "b", "address": "b", "state": "dead", "unconfirmed": None}
    view = {"self": {"id": "a", "address": "", "version": "1", "data": None}, "peers": [peer]}
    return ["status", "--wait", "0.3", "--servers", str(scripted_node(response(200, view)))]


def test_no_progress_without_a_terminal(run, unhealthy_status):
    status, _, errors = run(*unhealthy_status)
    assert (status, errors) == (3, "")


def test_version(run):
    assert run("--version") == (0, f"counter {__version__}\n", "")


def test_progress_on_a_terminal(run, unhealthy_status, monkeypatch):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    assert run(*unhealthy_status).stderr.startswith("waiting: ")


@pytest.mark.parametrize(
    "words, expected",
    [
        ("hi", "history"),
        ("incr --ac", "--acks"),
        ("get tab", "tab:b:c"),
        ("get tab : b :", "c"),
    ],
)
def test_bash_completion(run, tmp_path, words, expected):
    """Bash splits words at colons and replaces only the last piece."""
    if run_program("bash", "-c", "echo $BASH_VERSION").startswith("3."):
        pytest.skip("completion requires a later Bash than the one that macOS ships")
    run("incr", "tab:b:c")
    (tmp_path / "counter").write_text(f'#!/bin/sh\nexec {shlex.join(COMMAND)} "$@"')
    (tmp_path / "counter").chmod(0o755)
    script = f"""
        PATH={tmp_path}:$PATH
        source <(counter completion bash)
        COMP_WORDS=(counter {words}) COMP_CWORD={len(words.split())}
        _counter_completion counter
        echo "${{COMPREPLY[@]}}"
    """
    assert subprocess.check_output(["bash", "-c", script], text=True) == f"{expected}\n"


def test_closed_pipe_is_not_an_error(run):
    script = f"set -o pipefail; {shlex.join(COMMAND)} get x | true"
    done = subprocess.run(["bash", "-c", script], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="requires /dev/full")
@pytest.mark.parametrize(
    "arguments, status", [("incr full", 0), ("reset full", 0), ("import", 0), ("get full", 2)]
)
def test_unwritable_output_fails_only_reads(run, arguments, status):
    script = f"echo full,1 | {shlex.join(COMMAND)} {arguments} > /dev/full"
    done = subprocess.run(["bash", "-c", script], capture_output=True, text=True)
    assert done.returncode == status
    assert done.stderr.count("No space left") == 1


def test_text_is_utf8_in_an_ascii_locale(run):
    environment = os.environ | {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    rows = 'name,start,count\n"日本,語",,3\n'.encode()
    subprocess.check_output([*COMMAND, "import"], input=rows, env=environment)
    assert subprocess.check_output([*COMMAND, "export", "日本"], env=environment) == rows


def test_interrupt_suggests_a_safe_retry_without_the_token(run, scripted_node):
    node = scripted_node(HANG)
    command = [*COMMAND, "incr", "x", "--servers", str(node).replace("//", "//:secret@")]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        wait_until(lambda: node.requests)
        process.send_signal(signal.SIGINT)
        errors = process.stderr.read()
    assert process.returncode == 130
    assert errors.endswith(f"run: counter incr x --servers {node} --key {node.keys[0]}\n")


@pytest.mark.parametrize("option", ["--token-file", "--ca"])
@pytest.mark.parametrize("content", [b"", b"\xff\0", b"read TOKEN\n"])
def test_error_names_an_unusable_file(run, tmp_path, option, content):
    path = tmp_path / "file"
    path.write_bytes(content)
    result = run("get", "x", "--servers", "https://localhost:1", option, path)
    assert result.status == 2
    assert f"file {path}" in result.stderr
