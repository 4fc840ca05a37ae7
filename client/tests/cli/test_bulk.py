"""`import`, `import-log`, `move` and `delete`, when a node crashes during or just after them."""

import contextlib
import itertools
import sqlite3
from unittest.mock import Mock

import pytest
from counter_client.cli.bulk.client import RecordingTransport
from counter_client.problems import Problem
from counter_client.testing import run_node
from counter_client.transport.failover import Failover
from counter_client.transport.transport import Transport
from import_options import add, advised
from log_lines import day, log_line
from scripted_node import COUNTED, INCREMENT_ID, response
from write_requests import changes_counts

from tests.helpers import write_private
from tests.ports import find_free_port

ROWS = [f"shop/{number},1" for number in range(2500)]  # three batches
LOSS = "a node may have crashed and lost them"


def copy_database(source, target):
    with contextlib.closing(sqlite3.connect(source, timeout=60)) as reader:
        with contextlib.closing(sqlite3.connect(target)) as writer:
            reader.backup(writer)


class CrashingNode:
    """A real standalone node that is killed and restarted before chosen writes of a command."""

    def __init__(self, folder, monkeypatch):
        port = find_free_port()
        self.url = f"http://127.0.0.1:{port}"
        self._file = folder / "counts.db"
        self._copy = folder / "copy.db"
        self._options = [f"--port={port}", f"--data={self._file}"]
        self._monkeypatch = monkeypatch
        self._process = contextlib.ExitStack()

    def start(self, *options):
        self._options += options
        self._process.enter_context(run_node(*self._options))

    def kill(self):
        self._process.close()

    def crash_after(self, *numbers, loses_write=True):
        """Crash between each of these writes and the next. The first write is number 1."""
        write = Transport.write
        next_number = itertools.count(1)

        def write_between_crashes(transport, request, **options):
            if not changes_counts(request):
                return write(transport, request, **options)
            number = next(next_number)
            if number - 1 in numbers:
                self.kill()
                if loses_write:
                    copy_database(self._copy, self._file)
                self.start()
            copy_database(self._file, self._copy)
            # With `durable`, the data file always has exactly the writes that have been made.
            return write(transport, request, **options | {"durable": True})

        self._monkeypatch.setattr(Transport, "write", write_between_crashes)


@pytest.fixture
def node(run, tmp_path, monkeypatch, one_round):
    """The node that the command uses. The test has to start it."""
    node = CrashingNode(tmp_path, monkeypatch)
    monkeypatch.setenv("COUNTER_SERVERS", node.url)
    # Be patient with writes, but let a read give up on a lost write at once.
    monkeypatch.setattr("counter_client.cli.base.ATTEMPT_TIMEOUT_S", 60)
    monkeypatch.setattr(
        Failover,
        "choose_peer_wait",
        lambda _self, request, _deadline: 30 if request.is_write else 0,
    )
    yield node
    node.kill()


@pytest.mark.parametrize("options", [[], add(), ["--set"]])
def test_import_notices_a_lost_batch(run, load, node, options):
    node.start()
    node.crash_after(2)
    status, output, errors = load(*ROWS, options=options)
    assert (status, output) == (75, "")
    assert LOSS in errors and "run the same command" in errors
    assert run("sum", "shop/").stdout == "1500\n", "the command must not repeat a write by itself"

    assert load(*ROWS, options=options or advised(errors)).status == 0
    assert run("sum", "shop/").stdout == "2500\n"


def test_import_notices_the_losses_of_two_crashes(run, load, node):
    node.start()
    node.crash_after(1, 2)
    status, _, errors = load(*ROWS)
    assert status == 75
    assert load(*ROWS, options=advised(errors)).status == 0
    assert run("sum", "shop/").stdout == "2500\n"


@pytest.mark.parametrize("lost_batch", [1, 2])
def test_import_log_notices_a_lost_batch_and_a_rerun_fills_the_gap(run, node, tmp_path, lost_batch):
    log = tmp_path / "access.log"
    log.write_text("".join(log_line(f"/{page}") for page in range(2500)))
    node.start()
    node.crash_after(lost_batch)
    status, _, errors = run("import-log", log)
    assert (status, LOSS in errors) == (75, True)

    assert run("import-log", log).status == 0
    assert run("sum", "views/", "--last", "all").stdout == "2500\n"


def test_move_notices_a_lost_batch_and_a_rerun_moves_the_rest(run, node, connect):
    node.start()
    connect(node.url).increment_many({f"old/{n}": 1 for n in range(1000)}, durable=True)
    node.crash_after(1)
    status, output, errors = run("move", "--prefix", "old/", "new/", "--yes")
    assert (status, output, LOSS in errors) == (75, "", True)

    assert run("move", "--prefix", "old/", "new/", "--yes").status == 0
    assert (run("sum", "old/").stdout, run("sum", "new/").stdout) == ("0\n", "1000\n")


def test_delete_notices_a_lost_deletion(run, node, connect):
    node.start()
    connect(node.url).increment_many({f"shop/{n}": 1 for n in range(250)}, durable=True)
    node.crash_after(2)
    status, output, errors = run("delete", "--prefix", "shop/", "--yes")
    assert (status, output, LOSS in errors) == (75, "", True)

    assert run("delete", "--prefix", "shop/", "--yes").stdout == "counters deleted: 100\n"
    assert run("ls").stdout == ""


@pytest.mark.parametrize("loses_write, status", [(False, 0), (True, 75)])
def test_only_a_loss_fails_an_import_that_ends_in_skipped_rows(
    load, node, tmp_path, monkeypatch, loses_write, status
):
    """The check must read a counter with a valid name, and the last batch has none."""
    monkeypatch.setenv("COUNTER_TOKEN", "shop")
    node.start("--token-file", write_private(tmp_path / "tokens", "write shop shop/"))
    node.crash_after(1, loses_write=loses_write)
    invalid_rows = ["shop/z/../a,1", "shop/z/../b,1"]  # A single 0 would be taken for a barrier.
    assert load(*ROWS[:1000], *invalid_rows, options=["--skip-rejected"]).status == status


def test_an_anonymous_caller_is_warned_that_the_writes_cannot_be_checked(load, node, tmp_path):
    node.start("--token-file", write_private(tmp_path / "tokens", "write - shop/"))
    node.crash_after(1, loses_write=False)
    status, output, errors = load(*ROWS, options=add())
    assert (status, output) == (0, "rows imported: 2,500\n")
    assert "cannot check the writes without a token" in errors


@pytest.mark.parametrize(
    "command, total",
    [("import", "12"), ("import-log", "6"), ("delete --prefix views/ -y", "0"), ("delete", "0")],
)
def test_the_writes_survive_a_crash_just_after_the_command(
    run, node, connect, tmp_path, command, total
):
    node.start()
    connect(node.url).increment("views/old@1d", 5, durable=True)
    (tmp_path / "rows.csv").write_text(f"views/new@1d,{day(1)},7\n")
    (tmp_path / "access.log").write_text(log_line())
    arguments = {
        "import": [tmp_path / "rows.csv"],
        "import-log": [tmp_path / "access.log"],
        "delete": ["views/old@1d"],
    }
    assert run(*command.split(), *arguments.get(command, [])).status == 0

    node.kill()
    node.start()
    assert run("sum", "views/", "--last", 7).stdout == f"{total}\n"


@pytest.mark.parametrize("error", [MemoryError, SystemError, ValueError])
@pytest.mark.parametrize("command", ["import", "import --set", "import-log", "delete"])
def test_an_unexpected_error_after_a_write_says_how_to_finish(
    run, counter_node, tmp_path, monkeypatch, command, error
):
    write = RecordingTransport.write

    def write_and_fail(transport, request, **options):
        response = write(transport, request, **options)
        if changes_counts(request):
            raise error
        return response

    (tmp_path / "file").write_text(log_line() if command == "import-log" else "a,1\n")
    monkeypatch.setattr(RecordingTransport, "write", write_and_fail)
    status, _, errors = run(*command.split(), tmp_path / "file", "--servers", counter_node)
    assert (status, "run the same command" in errors) == (75, True)
    assert ("--add --key" in errors) == (command == "import")


@pytest.mark.parametrize("step", ["create_key", "check_rows"])
def test_running_out_of_memory_before_any_write_is_a_refusal(load, monkeypatch, step):
    monkeypatch.setattr(
        f"counter_client.cli.importer.command.{step}", Mock(side_effect=MemoryError)
    )
    status, _, errors = load("too/large,1")
    assert (status, "does not fit in this machine's memory" in errors) == (1, True)


def test_a_second_node_has_the_rows_when_an_import_ends(load, connect, shared_cluster):
    lines = [f"copied/{number},1" for number in range(2500)]
    assert load(*lines, options=["--servers", shared_cluster[0]]).status == 0
    assert 2500 in [connect(url).sum("copied/").total for url in shared_cluster[1:]]


# The barrier, at a scripted node. Each script starts with the response to a deletion.

BARRIER = {"id": INCREMENT_ID, "counts": {"x": 0}}
CONFIRMED = response(200, BARRIER)
LATE = response(202, BARRIER)


def status_of_node(*reachable, has_data_file=False):
    peers = [{"reachable": each, "same_keep": True} for each in reachable]
    return response(
        200, {"self": {"data": {"ok": True} if has_data_file else None}, "peers": peers}
    )


def list_barriers(node):
    """Return what each barrier has waited for."""
    lines = [request.line for request in node.requests if request.line.startswith("POST")]
    return ["peer" if "acks=2" in line else "disk" for line in lines]


def test_the_data_file_stands_in_for_a_peer_that_dies_meanwhile(run, scripted_node):
    before, after = (status_of_node(each, has_data_file=True) for each in (True, False))
    node = scripted_node(COUNTED, before, LATE, before, LATE, after, CONFIRMED)
    assert run("delete", "x", "--servers", node) == (0, "", "")
    assert list_barriers(node) == ["peer", "peer", "disk"]


def test_an_anonymous_caller_does_not_keep_waiting_for_a_peer_that_may_be_dead(run, scripted_node):
    no_token = response(401, {"type": Problem.TOKEN_MISSING})
    status = [no_token, response(200, {"alone": False, "data": "ok"})]
    node = scripted_node(COUNTED, *status, LATE, *status, CONFIRMED)
    assert run("delete", "x", "--servers", node) == (0, "", "")
    assert list_barriers(node) == ["peer", "disk"]


@pytest.mark.parametrize("status", [302, 401, 403, 404])
def test_a_gateway_may_hide_the_list_of_peers(run, scripted_node, status):
    hidden = response(status, content_type="text/html")
    node = scripted_node(COUNTED, hidden, response(200, {"alone": False}), CONFIRMED)
    assert run("delete", "x", "--servers", node) == (0, "", "")
    assert list_barriers(node) == ["peer"]


def test_a_node_with_neither_a_live_peer_nor_a_data_file_gets_a_warning(run, scripted_node):
    node = scripted_node(COUNTED, status_of_node(True), LATE, status_of_node(False))
    status, _, errors = run("delete", "x", "--servers", node)
    assert (status, "a crash now would lose the writes" in errors) == (0, True)


def test_a_standalone_node_in_memory_has_nothing_to_wait_for(run, scripted_node):
    node = scripted_node(COUNTED, status_of_node())
    assert run("delete", "x", "--servers", node) == (0, "", "")
    assert list_barriers(node) == []


@pytest.fixture
def impatient(monkeypatch):
    """Make each wait for a copy end after its first request."""
    clock = Mock(monotonic=itertools.count(step=1000).__next__)
    monkeypatch.setattr("counter_client.cli.bulk.barriers.time", clock)


@pytest.mark.parametrize(
    "status, problem",
    [(status_of_node(True), "no second node"), (status_of_node(has_data_file=True), "not saved")],
)
def test_a_copy_that_never_comes_fails_the_command(run, scripted_node, impatient, status, problem):
    result = run("delete", "x", "--servers", scripted_node(COUNTED, status, LATE, status))
    assert (result.status, problem in result.stderr) == (75, True)


def test_a_rerun_with_nothing_left_to_delete_still_waits(run, scripted_node, impatient):
    """The first run may have failed in its wait, and left the deletions in one node's memory."""
    listing = response(200, {"counts": {}, "next": None})
    permissions = response(200, {"read": ["x/"], "write": ["x/"]})
    node = scripted_node(listing, permissions, status_of_node(has_data_file=True), LATE)
    assert run("delete", "--prefix", "x/", "--yes", "--servers", node).status == 75


def test_a_check_that_fails_for_another_reason_gives_that_reason(run, scripted_node):
    node = scripted_node(COUNTED, status_of_node(True), response(404))
    status, _, errors = run("delete", "x", "--servers", node)
    assert status == 75
    assert "confirming them failed: a reason" in errors and "run the same command again" in errors
