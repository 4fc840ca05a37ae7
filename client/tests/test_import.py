"""`counter import` and `counter export`."""

import re
from datetime import datetime, timedelta, timezone

import pytest
import requests
from counter_client import Counters, MayHaveCounted
from counter_client.testing import run_node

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
    assert run("export", "--servers", counter_node).stdout == exported


def test_import_leaves_no_counter_of_its_own_in_listings(load, counter_node):
    load("plain,1", f"daily@1d,{TODAY},2", options=["--servers", counter_node])
    for path in ("/counts?limit=2", "/counts?order=value", "/counts?format=csv", "/metrics"):
        assert "imported" not in requests.get(counter_node + path).text
    assert requests.get(f"{counter_node}/sum?last=1").json()["total"] == 2


def test_grown_file_adds_only_what_is_new(run, load):
    old = ["grown/a,10", f"grown/b@1d,{YESTERDAY},20", f"grown/b@1d,{TODAY},1"]
    run("incr", "grown/a", 100)
    load(*old)
    run("incr", "grown/b@1d", 1000)
    output = load(*old, "grown/c,30", f"grown/b@24h:90,{TODAY},2").stdout
    assert output.startswith("rows: 1 new, 1 changed, 2 unchanged\nadded 32 in total\n")
    assert run("ls", "grown/").stdout == "grown/a\t110\ngrown/b@1d:90\t1003\ngrown/c\t30\n"
    assert run("get", "grown/b@1d", "--at", YESTERDAY).stdout == "20\n"


def test_import_does_not_fill_the_key_table(load):
    with run_node("--max-idempotency-keys", "3000") as url:
        lines = [f"keys/{number},1" for number in range(3000)]
        assert load(*lines, options=["--servers", url]).status == 0


def test_count_may_return_to_an_earlier_value(run, load):
    for count in (5, 7, 5, 7):
        load(f"revised,{count}")
        assert run("get", "revised").stdout == f"{count}\n"


def test_import_explains_how_to_keep_a_count_that_it_has_lowered(run, load):
    load("rotated,100")
    assert "import the earlier file again, with another --source" in load("rotated,30").stderr
    load("rotated,100", options=["--source", "earlier"])
    assert run("get", "rotated").stdout == "130\n"


def test_import_explains_that_a_longer_keep_does_not_extend_earlier_rows(load):
    load(f"raised@1d,{TODAY},1")
    assert "`counter delete raised@1d:400`" in load(f"raised@1d:400,{TODAY},1").stderr


def test_header_may_be_capitalized(load):
    assert load("Name,Start,Count", "capitals,,1").status == 0


def test_a_file_of_invalid_lines_does_not_flood_the_terminal(load):
    errors = load(*["not CSV"] * 1000).stderr.splitlines()
    assert (len(errors), errors[-1]) == (21, "counter: nothing was imported; problems: 1,000")


def test_sources_add_up_and_a_dry_run_adds_nothing(run, load):
    assert "would add 5" in load("sources,5", options=["--dry-run"]).stdout
    for source in ("a", "b", "a"):
        load("sources,5", options=["--source", source])
    assert run("get", "sources").stdout == "10\n"


def test_rows_older_than_the_longest_retention_are_skipped(run, load):
    run("incr", "old@1d:100")
    status, _, errors = load(*(f"old@1d,{TODAY - timedelta(days)},10" for days in (90, 110)))
    assert status == 0
    assert "skipping 1 of 2 rows" in errors
    assert run("get", "old@1d", "--last", 101).stdout == "11\n"


def test_interrupted_import_resumes(run, load, monkeypatch):
    lines = [f"part/{number},1" for number in range(1200)]
    increment_many = Counters.increment_many

    def lose_response(*args, **options):
        increment_many(*args, **options)
        raise MayHaveCounted("no response")

    with monkeypatch.context() as patch:
        patch.setattr(Counters, "increment_many", lose_response)
        status, _, errors = load(*lines)
    assert status == 75
    assert "to retry safely, run: counter import" in errors
    assert load(*lines).stdout.startswith("rows: 700 new, 0 changed, 500 unchanged")
    assert run("sum", "part/").stdout == "1200\n"


def test_import_that_fills_the_node_says_how_far_it_got(load):
    with run_node("--max-counters", "1100") as url:
        lines = [f"full/{number},1" for number in range(600)]
        status, _, errors = load(*lines, options=["--servers", url])
    assert status == 75
    assert "--max-counters" in errors
    assert "stopped after importing 500 of 600 rows" in errors
    assert "to retry safely, run: counter import" in errors


@pytest.mark.parametrize("selection", [["gone/a@24h"], ["--prefix", "gone/a", "--yes"]])
def test_deleted_counter_can_be_imported_again(run, load, counter_node, monkeypatch, selection):
    monkeypatch.setenv("COUNTER_SERVERS", counter_node)

    def load_both_sources():
        for source in ("x", "y"):
            load(f"gone/a@1d:400,{TODAY},5", "gone/b,7", options=["--source", source])

    load_both_sources()
    run("delete", *selection)
    run("incr", "gone/a@1d", 100)
    load_both_sources()
    assert run("ls", "gone/").stdout == "gone/a@1d:400\t110\ngone/b\t14\n"


def test_replayed_deletion_does_not_make_an_import_count_twice(run, load):
    for _ in range(2):
        run("delete", "replayed", "--key", "delete-replayed")
        load("replayed,5")
    assert run("get", "replayed").stdout == "5\n"


def test_import_explains_how_to_restore_a_counter_deleted_elsewhere(run, load, shared_node):
    load("elsewhere,5")
    requests.delete(f"{shared_node}/count/elsewhere")
    assert "`counter delete elsewhere`" in load("elsewhere,5").stderr
    run("delete", "elsewhere")
    assert load("elsewhere,5").stderr == ""
    assert run("get", "elsewhere").stdout == "5\n"


def test_simultaneous_imports_count_once(run, load, monkeypatch):
    increment_many = Counters.increment_many

    def let_another_import_finish_first(*args, **options):
        monkeypatch.setattr(Counters, "increment_many", increment_many)
        load("raced,5")
        return increment_many(*args, **options)

    monkeypatch.setattr(Counters, "increment_many", let_another_import_finish_first)
    load("raced,5")
    assert run("get", "raced").stdout == "5\n"


def test_import_reports_every_invalid_line(run, load):
    invalid = ["a,x", "b,", "c,1.5", "d", ",1", "e@1d,1", f"f,{TODAY},1", "g@1d,2026-11,1"]
    invalid += ["h@1d,2999-01-01,1", "i@1d,2026-11-03 10:00,1"]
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
