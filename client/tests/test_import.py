"""`counter import` and `counter export`."""

import re
import shlex
import subprocess
import sys
import time
from datetime import datetime, timedelta, timezone
from pathlib import Path

import pytest
import requests
from counter_client import Counters, MayHaveCounted
from counter_client.testing import run_node

from tests.helpers import write_private

API_REFERENCE = Path(__file__).parents[2] / "docs/api.md"
TODAY = datetime.now(timezone.utc).date()
YESTERDAY = TODAY - timedelta(1)


@pytest.fixture
def load(run, tmp_path):
    """A function that imports the given lines."""

    def load(*lines, options=()):
        (tmp_path / "counts.csv").write_text("\n".join(lines))
        return run("import", tmp_path / "counts.csv", *options)

    return load


def test_export_and_import_copy_windows_to_another_cluster(run, load, counter_node):
    run("incr", 'copy/a,"b"', -3)
    run("incr", "copy/daily@1d:400", 5, "--at", TODAY - timedelta(300))
    run("incr", "copy/daily@1d", 6, "--at", TODAY + timedelta(1))  # in a zone ahead of UTC
    run("incr", "copy/hourly@1h", 7)
    run("incr", "copy/monthly@1mo:24", 8, "--at", TODAY - timedelta(300))
    exported = run("export", "copy/").stdout
    assert len(exported.splitlines()) == 6
    assert load(exported, options=["--servers", counter_node]).status == 0
    assert run("export", "copy/", "--servers", counter_node).stdout == exported


def test_formulas_are_escaped_in_an_export_and_restored_by_an_import(run, load, counter_node):
    names = ["=1", "=a;=6*7;@1d:400", "=b;'=6*7", '=c," +1', "=d;'"]
    for name in names:
        run("incr", name)
    exported = run("export", "=").stdout
    assert not re.search(r'(^|[,;])[ "]*[-+=@]', exported, re.MULTILINE)
    load(exported, options=["--servers", counter_node])
    assert run("ls", "=", "--servers", counter_node).stdout.splitlines() == [
        f"{name}\t1" for name in names
    ]


def test_repeated_import_says_what_it_skipped(run, load):
    lines = ["again/a,10", f"again/b@1d,{TODAY},20", f"again/b@24h,{TODAY},1"]
    assert load(*lines) == (0, "rows imported: 2 (total count: 31)\n", "")
    for options in ([], ["--add"]):
        status, output, _ = load(*lines, options=options)
        assert status == 0
        assert "rows skipped: 2 (already imported from this file" in output
    assert run("ls", "again/").stdout == "again/a\t10\nagain/b@1d:400\t21\n"


@pytest.mark.parametrize(("option", "total"), [("--add", 2000), ("--set", 1900)])
def test_import_asks_what_to_do_with_an_existing_count(run, load, option, total):
    name = f"rotated{option}@1d"
    load(f"{name},{TODAY - timedelta(2)},900", f"{name},{YESTERDAY},100")
    next_file = [f"{name},{TODAY},200", f"{name},{YESTERDAY},800"]
    status, _, errors = load(*next_file)
    assert status == 1
    assert "use --add to add to them, or --set to replace them" in errors
    assert run("get", name, "--last", 3).stdout == "1000\n"
    for _ in range(2):
        assert load(*next_file, options=[option]).status == 0
        assert run("get", name, "--last", 3).stdout == f"{total}\n"


def test_corrected_file_is_added_to_a_counter_that_was_deleted(run, load, shared_node):
    load("signups,15000")
    requests.delete(f"{shared_node}/count/signups")
    run("incr", "signups")
    assert load("signups,1500").status == 1
    load("signups,1500", options=["--add"])
    assert run("get", "signups").stdout == "1501\n"


def test_import_says_how_to_load_a_file_again(run, load):
    load("reloaded,5")
    run("delete", "reloaded")
    command = load("reloaded,5").stdout.partition("first run: counter ")[2]
    run(*command.split(), "--yes")
    load("reloaded,5")
    assert run("get", "reloaded").stdout == "5\n"


def test_token_can_import_under_its_prefix_without_changing_sums(run, load, tmp_path, monkeypatch):
    tokens = write_private(tmp_path / "tokens", "write shop shop/")
    with run_node("--token-file", tokens) as url:
        monkeypatch.setenv("COUNTER_SERVERS", url)
        monkeypatch.setenv("COUNTER_TOKEN", "shop")
        assert "blog/a: your token may not write" in load("shop/a,1", "blog/a,1").stderr
        for _ in range(2):
            assert load("shop/a,5", f"shop/b@1d,{TODAY},7").status == 0
        assert run("sum", "shop/", "--window", "none").stdout == "5\n"
        assert run("sum", "shop/", "--last", 7).stdout == "7\n"


def test_token_can_keep_progress_outside_its_prefix(run, load, tmp_path, monkeypatch):
    tokens = write_private(tmp_path / "tokens", "write shop shop/\nwrite shop .imports/")
    with run_node("--token-file", tokens) as url:
        monkeypatch.setenv("COUNTER_SERVERS", url)
        monkeypatch.setenv("COUNTER_TOKEN", "shop")
        load(f"shop/a@1d,{TODAY},7")
        assert run("sum", "shop/").stdout == "7\n"


def test_documented_command_extends_earlier_windows(run, counter_node, monkeypatch, tmp_path):
    monkeypatch.setenv("COUNTER_SERVERS", counter_node)
    run("incr", "views/home@1d:60", 700, "--at", TODAY - timedelta(50))
    run("incr", "views/home@1d:400", 3)
    run("incr", "views/idle@1d:7", 20, "--at", YESTERDAY)
    report = f"{counter_node}/sum?prefix=views/&last=90"
    assert requests.get(report).json()["incomplete"] == 2
    [command] = re.findall(r"^counter export .*", API_REFERENCE.read_text(), re.MULTILINE)
    command = command.replace("counter ", f"{shlex.quote(sys.executable)} -m counter_client ")
    failing_export = command.replace("--fresh", "--at never")
    assert subprocess.run(failing_export, shell=True, cwd=tmp_path, check=False).returncode == 1
    subprocess.run(command, shell=True, cwd=tmp_path, check=True)
    assert requests.get(report).json().items() >= {"total": 723, "incomplete": 0}.items()


def test_export_of_an_incomplete_period_fails(run):
    run("incr", "partial/long@1d:400")
    run("incr", "partial/short@1d:7")
    assert run("export", "partial/", "--last", 7).status == 0
    status, output, _ = run("export", "partial/", "--last", 30)
    assert (status, output) == (1, "")


def test_long_import_shows_progress(load, monkeypatch):
    monkeypatch.setattr("counter_client.cli.transfer.PROGRESS_INTERVAL_S", 0)
    assert "imported 997 of 1,200 rows" in load(*(f"long/{n},1" for n in range(1200))).stderr


def test_import_does_not_fill_the_key_table(load):
    with run_node("--max-idempotency-keys", "3000") as url:
        lines = [f"keys/{number},1" for number in range(3000)]
        assert load(*lines, options=["--servers", url]).status == 0


def test_count_may_return_to_an_earlier_value(run, load):
    for count in (5, 7, 5, 0):
        load(f"revised,{count}", options=["--set"])
        assert run("get", "revised").stdout == f"{count}\n"


def test_header_may_be_capitalized(load):
    assert load("Name,Start,Count", "capitals,,1").status == 0


def test_a_file_of_invalid_lines_does_not_flood_the_terminal(load):
    errors = load(*["not CSV"] * 1000).stderr.splitlines()
    assert (len(errors), errors[-1]) == (21, "counter: nothing was imported; problems: 1,000")


def test_dry_run_adds_nothing(run, load):
    assert load("dry,5", options=["--dry-run"]).stdout == "rows to import: 1 (total count: 5)\n"
    assert run("get", "dry").stdout == "0\n"


def test_rows_older_than_the_longest_retention_are_skipped(run, load):
    run("incr", "old@1d:100")
    status, _, errors = load(*(f"old@1d,{TODAY - timedelta(days)},10" for days in (90, 110)))
    assert status == 0
    assert "skipping 1 of 2 rows" in errors
    assert run("get", "old@1d", "--last", 101).stdout == "11\n"


def test_set_adds_the_rows_that_were_too_old(run, load):
    lines = [f"raised@1d:7,{TODAY - timedelta(days)},10" for days in (30, 1)]
    assert "with --set" in load(*lines).stderr
    run("incr", "raised@1d:100")
    assert "too old at the time" in load(*lines).stdout
    load(*lines, options=["--set"])
    assert run("get", "raised@1d", "--last", 31).stdout == "21\n"


@pytest.fixture
def interrupt(load, monkeypatch):
    """A function that imports the given lines, but loses the response to the first batch."""
    increment_many = Counters.increment_many

    def lose_response(*args, **options):
        increment_many(*args, **options)
        raise MayHaveCounted("no response")

    def interrupt(*lines):
        with monkeypatch.context() as patch:
            patch.setattr(Counters, "increment_many", lose_response)
            status, _, errors = load(*lines)
        assert status == 75
        assert "to retry safely, run: counter import" in errors

    return interrupt


def test_interrupted_import_resumes(run, load, interrupt):
    lines = [f"part/{number},1" for number in range(1200)]
    interrupt(*lines)
    assert "rows imported: 203 (total count: 203)\nrows skipped: 997" in load(*lines).stdout
    assert run("sum", "part/").stdout == "1200\n"


def test_import_resumes_after_its_oldest_rows_have_expired(run, load, interrupt, monkeypatch):
    lines = [f"aging@1d:7,{TODAY - timedelta(days)},{days}" for days in (7, 2, 1)]
    interrupt(*lines)
    monkeypatch.setattr(Counters, "now", lambda _: time.time() + 86_400)
    load(*lines)
    assert run("get", "aging@1d", "--last", 8).stdout == "10\n"


def test_set_completes_an_interrupted_import(run, load, interrupt):
    lines = [f"completed@1d,{day},5" for day in (YESTERDAY, TODAY)]
    interrupt(*lines)
    load(*lines, options=["--set"])
    load(*lines, options=["--add"])
    assert run("get", "completed@1d", "--last", 2).stdout == "10\n"


def test_file_that_was_set_is_not_added_again(run, load):
    load("settled,5", options=["--set"])
    load("settled,5", options=["--add"])
    assert run("get", "settled").stdout == "5\n"


def test_only_set_completes_an_interrupted_set(run, load, interrupt, monkeypatch):
    def fail(*_, **__):
        raise MayHaveCounted("no response")

    lines = [f"unset@1d,{day},5" for day in (YESTERDAY, TODAY)]
    interrupt(*lines)
    with monkeypatch.context() as patch:
        patch.setattr(Counters, "reset", fail)
        assert load(*lines, options=["--set"]).status == 75
    assert load(*lines).status == load(*lines, options=["--add"]).status == 1
    load(*lines, options=["--set"])
    assert load(*lines).status == 0
    assert run("get", "unset@1d", "--last", 2).stdout == "10\n"


@pytest.mark.parametrize("batches_before", [0, 1, 2, 3])
def test_batch_that_arrives_twice_is_detected(run, load, monkeypatch, batches_before):
    name = f"twice{batches_before}@1d"
    lines = [f"{name},{TODAY - timedelta(days)},{days}" for days in (1, 2, 4, 8)]
    increment_many = Counters.increment_many
    sent = []

    def repeat_the_first_batch(counters, amounts, at):
        sent.append((amounts, at))
        increment_many(counters, amounts, at=at)
        if len(sent) == batches_before + 1:
            increment_many(counters, sent[0][0], at=sent[0][1])
            raise MayHaveCounted("no response")

    with monkeypatch.context() as patch:
        patch.setattr(Counters, "increment_many", repeat_the_first_batch)
        load(*lines)
    status, _, errors = load(*lines, options=["--add"])
    assert status == 1
    assert "counted twice" in errors
    load(*lines, options=["--set"])
    assert load(*lines).status == 0
    assert run("get", name, "--last", 9).stdout == "15\n"


def test_import_stops_at_a_batch_that_was_lost(run, load, monkeypatch):
    lines = [f"lost@1d,{day},5" for day in (YESTERDAY, TODAY)]
    with monkeypatch.context() as patch:
        patch.setattr(Counters, "increment_many", lambda *_, at: {})
        assert load(*lines).status == 75
    load(*lines)
    assert run("get", "lost@1d", "--last", 2).stdout == "10\n"


def test_import_that_fills_the_node_says_how_far_it_got(load):
    with run_node("--max-counters", "1100") as url:
        lines = [f"full/{number},1" for number in range(1200)]
        status, _, errors = load(*lines, options=["--servers", url])
    assert status == 75
    assert "--max-counters" in errors
    assert "stopped after importing 997 of 1,200 rows" in errors
    assert "to retry safely, run: counter import" in errors


def test_simultaneous_imports_count_once(run, load, monkeypatch):
    increment_many = Counters.increment_many

    def let_another_import_finish_first(*args, **options):
        monkeypatch.setattr(Counters, "increment_many", increment_many)
        load("raced,5")
        return increment_many(*args, **options)

    monkeypatch.setattr(Counters, "increment_many", let_another_import_finish_first)
    assert "another import of this file" in load("raced,5").stderr
    assert run("get", "raced").stdout == "5\n"


def test_import_reports_every_invalid_line(run, load):
    invalid = ["a,x", "b,", "c,1.5", "d", ",1", "e@1d,1", f"f,{TODAY},1", "g@1d,2026-11,1"]
    invalid += ["h@1d,2999-01-01,1", "i@1d,2026-11-03 10:00,1", "k@12mo,2026,1"]
    invalid += ["l@1d,20261103,1", "m@1mo,202610,1"]
    status, output, errors = load(*invalid, "ok,1", "a/../b,3", f"j@1d:9999,{TODAY},1")
    assert (status, output) == (1, "")
    assert len(re.findall(r"^line \d+", errors, re.MULTILINE)) == len(invalid)
    assert "a/../b: a counter name" in errors
    assert "j@1d:9999: " in errors
    assert run("get", "ok").stdout == "0\n"


@pytest.mark.parametrize(
    ("content", "advice"),
    [
        (b'{"format": 2, "cluster": "counter"}\n', "counter_server.py restore"),
        (b"SQLite format 3\0", "--data"),
        ("café,1".encode("latin-1"), "save it as CSV in UTF-8"),
        ("visits,1".encode("utf-16"), "save it as CSV in UTF-8"),
    ],
)
def test_file_of_another_kind_is_explained(run, tmp_path, content, advice):
    (tmp_path / "file").write_bytes(content)
    assert advice in run("import", tmp_path / "file").stderr
