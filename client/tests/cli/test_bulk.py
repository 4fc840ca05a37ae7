"""`import`, `import-log` and `delete --prefix`, when a node crashes between two of their writes."""

import contextlib
import itertools
import sqlite3

import pytest
from counter_client import Counters
from counter_client.testing import run_node
from counter_client.transport.failover import Failover
from log_lines import log_line
from scripted_node import COUNTED, response

from tests.helpers import write_private
from tests.test_proxies import find_free_port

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
        write = Counters._write
        next_number = itertools.count(1)

        def write_between_crashes(counters, request, **options):
            if request.query.get("dry_run"):
                return write(counters, request, **options)
            number = next(next_number)
            if number - 1 in numbers:
                self.kill()
                if loses_write:
                    copy_database(self._copy, self._file)
                self.start()
            copy_database(self._file, self._copy)
            # With `durable`, the data file always has exactly the writes that have been made.
            return write(counters, request, **options | {"durable": True})

        self._monkeypatch.setattr(Counters, "_write", write_between_crashes)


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


@pytest.mark.parametrize(
    "options, advice, advised_options",
    [
        ([], "run the command with --add, within a day", ["--add"]),
        (["--add"], "run the command with --add, within a day", ["--add"]),
        (["--set"], "run the command again", ["--set"]),
    ],
)
def test_import_notices_a_lost_batch(run, load, node, options, advice, advised_options):
    node.start()
    node.crash_after(2)
    status, output, errors = load(*ROWS, options=options)
    assert (status, output) == (75, "")
    assert LOSS in errors and advice in errors
    assert run("sum", "shop/").stdout == "1500\n", "the command must not repeat a write by itself"

    assert load(*ROWS, options=advised_options).status == 0
    assert run("sum", "shop/").stdout == "2500\n"


def test_import_notices_the_losses_of_two_crashes(run, load, node):
    node.start()
    node.crash_after(1, 2)
    assert load(*ROWS).status == 75
    assert load(*ROWS, options=["--add"]).status == 0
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


def test_delete_notices_a_lost_deletion(run, node, connect):
    node.start()
    connect(node.url).increment_many({"shop/a": 1, "shop/b": 1, "shop/c": 1}, durable=True)
    node.crash_after(2)
    status, output, errors = run("delete", "--prefix", "shop/", "--yes")
    assert (status, output, LOSS in errors) == (75, "", True)

    assert run("delete", "--prefix", "shop/", "--yes").stdout == "counters deleted: 1\n"
    assert run("ls").stdout == ""


@pytest.mark.parametrize("loses_write, status", [(False, 0), (True, 75)])
def test_only_a_loss_fails_an_import_that_ends_in_skipped_rows(
    load, node, tmp_path, monkeypatch, loses_write, status
):
    """The check must read a counter that the token may read, and the last batch has none."""
    monkeypatch.setenv("COUNTER_TOKEN", "shop")
    node.start("--token-file", write_private(tmp_path / "tokens", "write shop shop/"))
    node.crash_after(1, loses_write=loses_write)
    assert load(*ROWS[:1000], "other/a,1", options=["--skip-rejected"]).status == status


def test_an_anonymous_caller_is_warned_that_the_writes_cannot_be_checked(load, node, tmp_path):
    node.start("--token-file", write_private(tmp_path / "tokens", "write - shop/"))
    node.crash_after(1, loses_write=False)
    status, output, errors = load(*ROWS, options=["--add"])
    assert (status, output) == (0, "rows imported: 2,500\n")
    assert "without a token" in errors


def test_a_check_that_fails_for_another_reason_gives_that_reason(run, scripted_node):
    listing = response(200, {"counts": {"a": 1, "b": 1}, "next": None})
    by_another_writer = response(200, {"id": "6e58ed26-0d24-8a5f-8000-000000000002", "name": "b"})
    node = scripted_node(listing, COUNTED, by_another_writer, response(404))
    status, _, errors = run("delete", "--prefix", "x", "--yes", "--servers", node)
    assert status == 75
    assert "checking them failed: a reason" in errors and "run the command again" in errors
    assert node.requests[-1].line.startswith("GET /counts?name=b&")


def test_writes_under_one_writer_id_are_not_checked(run, scripted_node):
    listing = response(200, {"counts": {"a": 1, "b": 1}, "next": None})
    node = scripted_node(listing, COUNTED)
    assert run("delete", "--prefix", "x", "--yes", "--servers", node).status == 0
    assert [request.line.split()[0] for request in node.requests] == ["GET", "DELETE", "DELETE"]
