"""What `counter import` does about rejected rows, and what following its advice leads to."""

import pytest
from counter_client import Counters
from counter_client.cli.bulk.client import BulkClient
from counter_client.testing import run_node
from import_options import add, advised
from log_lines import day
from scripted_node import response

from tests.helpers import Client, wait_until

SET_AND_SKIP = ["--set", "--skip-rejected"]


@pytest.fixture(autouse=True)
def empty_node(run, counter_node, monkeypatch):
    monkeypatch.setenv("COUNTER_SERVERS", counter_node)


@pytest.mark.parametrize("options", [["--set"], SET_AND_SKIP, [*SET_AND_SKIP, "--dry-run"]])
def test_a_corrected_file_of_events_wipes_no_counts(run, load, options):
    lines = [f"sales@1d,{day(ago)}T{hour:02}:00:00Z,10" for ago in (2, 3) for hour in range(24)]
    load(*lines)
    lines[4] = lines[4].replace(",10", ",11")
    status, _, errors = load(*lines, options=options)
    assert (status, "--skip-rejected" in errors) == (1, False)
    assert "rows rejected: 46" in errors
    assert "counter diff IMPORTED.csv CORRECTED.csv" in errors
    assert run("get", "sales@1d", "--last", 7).stdout == "480\n"

    load(lines[4].replace(",11", ",1"), options=add())
    assert run("get", "sales@1d", "--last", 7).stdout == "481\n"


@pytest.mark.parametrize(
    "skipped",
    [
        f"a@1d,{day(2)}T10:00:00Z,1",
        f"a@24h,{day(2)}T10:00:00Z,1",
        f"a@1d,{day(2)}T00:00:00Z,{2**53}",
    ],
)
def test_a_shared_window_is_found_across_batches_before_any_write(run, load, skipped):
    others = [f"other/{number},1" for number in range(1000)]
    lines = [f"a@1d,{day(2)},5", *others, skipped, f"b@1d,{day(2)}T10:00:00Z,1"]
    assert load(*lines, options=SET_AND_SKIP).status == 1
    assert run("ls").stdout == ""


@pytest.mark.parametrize(
    "skipped",
    [
        "a@1d,2001-01-01,1",
        "a@1d,2001-01-01T10:00:00Z,1",
        "a@1d,soon,1",
        f"a@1d,{day(3)}T10:00:00Z,1",
        f"a@1h,{day(2)}T00:30:00Z,1",
        f"a@1d:unique,{day(2)},1",
        f"b@1d,{day(2)}T10:00:00Z,1",
    ],
)
def test_a_row_of_another_window_may_be_skipped(run, load, skipped):
    assert load(f"a@1d,{day(2)},5", skipped, options=SET_AND_SKIP).status == 0
    assert run("get", "a@1d", "--last", 7).stdout == "5\n"


def test_set_refuses_a_file_of_events_without_a_request_for_each_row(load, counter_node):
    lines = [f"a@1d,{day(2)},1", f"a@1d,{day(3)}T10:00:00Z,1"]
    status, _, errors = load(*lines, options=["--set"])
    assert (status, "--skip-rejected" in errors) == (1, False)
    with Client(counter_node.removeprefix("http://")) as node:
        assert 'route="/count[/NAME]"' not in node.get("/metrics").text
        load(*lines, options=SET_AND_SKIP)
        assert 'route="/count[/NAME]"' in node.get("/metrics").text


@pytest.mark.parametrize("rejected", ["a@1d,2001-01-01,1", f"b@1d,{day(2)}T10:00:00Z,1"])
def test_set_offers_to_skip_rows_that_cannot_share_a_window(load, rejected):
    assert "--skip-rejected" in load(f"a@1d,{day(2)},5", rejected, options=["--set"]).stderr


@pytest.mark.parametrize(
    "line, advice",
    [
        ("a@1d,2001-01-01,1", "remove the expired rows, or follow the advice beside them"),
        ("b,1", "raise the nodes' --max-counters to 3"),
        ("a/../b,1", "correct the file"),
    ],
)
def test_the_advice_suits_the_reason(load, line, advice):
    with run_node("--max-counters", "2") as url:
        Counters(url).increment_many({"other": 1, "a@1d": 1} if line == "b,1" else {"other": 1})
        errors = load(line, options=["--servers", url]).stderr
    assert errors.splitlines()[-2:] == [f"counter: {advice}", "counter: nothing was imported"]


@pytest.mark.parametrize("is_terminal, listed", [(True, 20), (False, 1000)])
def test_only_a_terminal_gets_a_short_list(load, monkeypatch, is_terminal, listed):
    monkeypatch.setattr(
        "counter_client.cli.importer.rejections.is_terminal", lambda _stream: is_terminal
    )
    errors = load(*(f"a/../{number},1" for number in range(1000))).stderr
    assert (errors.count("counter: a/../"), "rows rejected: 1,000" in errors) == (listed, True)


def test_the_advice_for_a_file_that_was_cut_off_keeps_earlier_counts(run, load, tmp_path):
    run("incr", "a", 7)
    (tmp_path / "cut.csv").write_text("a,15")
    errors = run("import", *add(), tmp_path / "cut.csv").stderr
    assert ("counter diff" in errors, "--set" in errors) == (True, False)
    load("a,1485", options=add("the-rest"))
    assert run("get", "a").stdout == "1507\n"


def test_an_import_can_be_finished_if_the_node_fills_during_a_write(run, load, monkeypatch):
    send_batch = BulkClient.send_batch
    lines = ["a,1", "b,2", "c@1d,2001-01-01,3"]

    def fill_first(counters, rows, **options):
        counters.increment_many({"other": 1, "another": 1})
        return send_batch(counters, rows, **options)

    with run_node("--max-counters", "3") as url:
        monkeypatch.setenv("COUNTER_SERVERS", url)
        with monkeypatch.context() as patch:
            patch.setattr(BulkClient, "send_batch", fill_first)
            status, _, errors = load(*lines, options=["--skip-rejected"])
        assert (status, "--skip-rejected" in errors) == (75, True)

        run("delete", "other")
        run("delete", "another")
        wait_until(lambda: load("b,2", "d,1", options=["--dry-run"]).status == 0)
        assert load(*lines, options=[*advised(errors), "--skip-rejected"]).status == 0
        load("a,1", "b,2", options=add())  # the rows that the first run has listed
        assert run("ls").stdout == "a\t1\nb\t2\n"


def test_the_advice_at_a_terminal_lists_all_skipped_rows(load, monkeypatch):
    lines = ["a,1", *(f"a/../{number},1" for number in range(30))]
    with monkeypatch.context() as patch:
        patch.setattr("counter_client.cli.importer.rejections.is_terminal", lambda _stream: True)
        advice = load(*lines, options=["--skip-rejected"]).stderr
    assert "append --dry-run 2>" in advice
    errors = load(*lines, options=["--skip-rejected", *advised(advice), "--dry-run"]).stderr
    assert errors.count("counter: a/../") == 30


def test_rows_that_set_has_skipped_are_not_to_be_added(run, load):
    lines = [f"a@1d,{day(2)}T10:00:00Z,10", f"a@1d,{day(2)}T11:00:00Z,5", "b,1"]
    load(*lines)
    errors = load(*lines, options=SET_AND_SKIP).stderr
    assert errors.endswith("use --set again, with one row for each window\n")
    load(f"a@1d,{day(2)},16", options=["--set"])
    assert run("get", "a@1d", "--last", 7).stdout == "16\n"


def test_the_advice_for_a_corrected_file_keeps_counts_from_other_sources(run, load):
    run("incr", "a", 1000)
    load("a,10", options=add())
    assert "counter diff IMPORTED.csv CORRECTED.csv" in load("a,11").stderr
    load("a,1", options=add("correction"))
    assert run("get", "a").stdout == "1011\n"


def test_keep_is_advised_for_windows_that_it_can_reopen(load):
    assert "--keep" in load("a@1d,2001-01-01,1").stderr


def test_keep_is_not_advised_for_windows_that_are_already_deleted(load, scripted_node):
    detail = "windows of 1d are kept only since 2026-12-06; the earlier ones have been deleted"
    rejection = {"entry": 0, "type": "/problems/window-expired", "detail": detail}
    limit = {"limit": 9, "room": 9, "activated": [], "freed": 0, "min_added": 0, "max_added": 0}
    forecast = {"new_counters": [], "new_windows": 0}
    forecast |= dict.fromkeys(["counters", "windows", "rows"], limit)
    node = scripted_node(
        response(200, {"counts": {}, "next": None}),
        response(200, {"counts": {}, "rejected": [rejection], "forecast": forecast}),
    )
    errors = load("a@1d,2026-12-01,1", options=["--set", "--servers", node]).stderr
    assert ("remove the expired rows" in errors, "--keep" in errors) == (True, False)


def test_a_rejected_row_cannot_drive_the_terminal_or_forge_a_line(load):
    lines = ["\x1b]0;title\x07,1", '"x\ncounter: rows imported: 3",1', "y@1d,\x1b[2J,1"]
    errors = load(*lines, "z" * 4000 + ",1").stderr
    assert r"counter: \x1b]0;title\x07,: " in errors
    assert [line.isprintable() and len(line) < 1000 for line in errors.splitlines()] == [True] * 7


@pytest.mark.parametrize(
    "start, reason",
    [
        (f"{day(40):%Y-%m}", "the start spans several windows of 1d; give an exact time\n"),
        ("2999-01-01", "the start is in the future"),
        ("soon", "the start must be Unix time"),
    ],
)
def test_a_reason_names_the_column(load, start, reason):
    assert reason in load(f"a@1d,{start},1").stderr
