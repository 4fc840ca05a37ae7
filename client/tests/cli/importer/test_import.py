"""`counter import`: adding, setting and skipping rows."""

import calendar
import time

import pytest
from counter_client import Counters, Unreachable
from counter_client.cli.bulk.client import BulkClient
from counter_client.testing import run_node
from import_options import add, advised
from log_lines import day

from tests.helpers import wait_until, write_private


def test_import_leaves_no_other_counters(run, load, counter_node):
    load("a,1", options=["--servers", counter_node])
    assert run("ls", "--servers", counter_node).stdout == "a\t1\n"


@pytest.mark.parametrize("options, total", [(add("rotated"), 2000), (["--set"], 1900)])
def test_import_asks_what_to_do_with_an_existing_counter(run, load, options, total):
    name = f"rotated{total}@24h"
    load(f"{name},{day(2)},900", f"{name},{day(1)},100")
    next_file = [f"{name},{day(0)},200", f"{name},{day(1)},800"]
    status, _, errors = load(*next_file)
    assert status == 1
    assert "with --add --key " in errors and "use --set to replace" in errors
    assert run("get", name, "--last", 3).stdout == "1000\n"
    assert load(*next_file, options=options).status == 0
    assert run("get", name, "--last", 3).stdout == f"{total}\n"
    load(*next_file, options=options)
    assert run("get", name, "--last", 3).stdout == f"{total}\n"


def test_corrected_file_is_added_to_a_counter_that_was_deleted(run, load):
    load("signups,15000")
    run("delete", "signups")
    run("incr", "signups")
    assert load("signups,1500").status == 1
    load("signups,1500", options=add("signups"))
    assert run("get", "signups").stdout == "1501\n"


def test_a_first_import_succeeds_although_its_batch_is_sent_twice(run, load, monkeypatch):
    """Neither a zero nor a skipped row creates a counter, and the first node may be gone."""
    send_batch = BulkClient.send_batch
    find_existing = BulkClient.find_existing

    def fail_if_fresh(counters, names, *, fresh):
        if fresh and names:
            raise Unreachable("a peer is down")
        return find_existing(counters, names, fresh=fresh)

    def send_twice(counters, rows, **options):
        monkeypatch.setattr(BulkClient, "find_existing", fail_if_fresh)
        send_batch(counters, rows, **options)
        return send_batch(counters, rows, **options)

    monkeypatch.setattr(BulkClient, "send_batch", send_twice)
    lines = [f"twice/a@24h,{day(0)},5", "twice/zero,0", "twice/old@1d,2001-01-01,1"]
    assert load(*lines, options=["--skip-rejected"]).status == 0
    assert run("get", "twice/a@1d").stdout == "5\n"


def test_token_can_import_under_its_prefix(run, load, tmp_path, monkeypatch):
    tokens = write_private(tmp_path / "tokens", "write shop shop/")
    with run_node("--token-file", tokens) as url:
        monkeypatch.setenv("COUNTER_SERVERS", url)
        monkeypatch.setenv("COUNTER_TOKEN", "shop")
        status, _, errors = load("shop/a,1", "blog/a,1")
        assert (status, errors.startswith("counter: blog/a,: ")) == (1, True)
        assert load("shop/a,5", f"shop/b@1d,{day(0)},7").status == 0
        assert run("ls", "shop/").stdout == "shop/a\t5\nshop/b@1d\t7\n"


def test_failed_export_does_not_pass_for_an_empty_one(load):
    assert load().status == 1
    assert load("name,start,count") == (0, "rows imported: 0\n", "")


def test_import_does_not_fill_the_key_table(load):
    with run_node("--max-idempotency-keys", "1000") as url:
        lines = [f"keys/{number},1" for number in range(3000)]
        assert load(*lines, options=["--servers", url]).status == 0


@pytest.mark.quick
def test_count_may_return_to_an_earlier_value(run, load):
    for count in (5, 7, 5, 0):
        load(f"revised,{count}", options=["--set"])
        assert run("get", "revised").stdout == f"{count}\n"


def test_dry_run_adds_nothing(run, load):
    assert load("dry,5", options=["--dry-run"]).stdout == "rows to import: 1\n"
    assert run("get", "dry").stdout == "0\n"


@pytest.mark.quick
def test_rows_older_than_the_retention_are_skipped_only_on_request(run, load):
    lines = [f"old/{number},1" for number in range(1500)] + ["old/daily@1d,2001-01-01,1"]
    status, _, errors = load(*lines)
    assert status == 1
    assert "old/daily@1d,2001-01-01: " in errors
    assert run("ls", "old/").stdout == ""
    output = load(*lines, options=["--skip-rejected"]).stdout
    assert output == "rows imported: 1,500\nrows skipped: 1\n"


def test_set_refuses_a_part_of_a_window(load):
    result = load(f"partly@1d,{day(1)}T10:00:00Z,1", options=["--set"])
    assert result.status == 1
    assert "the time at which it starts" in result.stderr


def test_import_that_fills_the_node_resumes_once_there_is_room(run, load, monkeypatch):
    lines = [f"full/{number},1" for number in range(1002)]
    with run_node("--max-counters", "1002") as url:
        monkeypatch.setenv("COUNTER_SERVERS", url)
        run("incr", "other")
        status, _, errors = load(*lines, options=["--skip-rejected"])
        assert (status, errors.count("--max-counters")) == (75, 1)
        assert "stopped after 1,000 rows" in errors
        run("delete", "other")
        wait_until(lambda: load(*lines, options=advised(errors)).status == 0)
        assert run("sum", "full/").stdout == "1002\n"


def test_simultaneous_imports_count_once(run, load, monkeypatch):
    check_batch = BulkClient.check_batch

    def let_another_import_finish_first(*arguments):
        monkeypatch.setattr(BulkClient, "check_batch", check_batch)
        load("raced,5")
        return check_batch(*arguments)

    monkeypatch.setattr(BulkClient, "check_batch", let_another_import_finish_first)
    assert "an earlier run" in load("raced,5").stderr
    assert run("get", "raced").stdout == "5\n"


def test_import_reports_every_row_that_a_node_would_reject(run, load):
    invalid = [",1", "a/../b,3", "g@1d,2026-11,1", "h@1d,2999-01-01,1", "i@1d,2026-02-30,1"]
    invalid += ["k@12mo,2026,1", "l@1d,20261103,1", "m@1mo,202610,1", f"j@1d:400,{day(0)},1"]
    status, output, errors = load(*invalid, "ok,1")
    assert (status, output) == (1, "")
    assert f"rows rejected: {len(invalid)}\n" in errors
    assert run("get", "ok").stdout == "0\n"


@pytest.mark.parametrize(
    "content", [b"SQLite format 3\0\xff", "café,1".encode("latin-1"), "visits,1".encode("utf-16")]
)
def test_file_of_another_kind_is_explained(run, tmp_path, content):
    (tmp_path / "file").write_bytes(content)
    assert "must be CSV in UTF-8" in run("import", tmp_path / "file").stderr


@pytest.mark.parametrize("options", [add("export"), ["--set"]])
def test_export_keeps_its_dates_in_another_time_zone(run, load, options):
    month = day(40).replace(day=1)
    lines = [
        f"daily@1d,{day(3)}T00:00:00+02:00,1",
        f"daily@1d,{day(2)}T01:00:00+03:00,2",  # Summer time has skipped midnight, as in Cairo.
        f"hourly@1h,{day(2)}T00:00:00Z,3",
        f"monthly@1mo,{month}T00:00:00Z,4",
    ]
    with run_node("--time-zone", "America/Phoenix") as url:
        assert load(*lines, options=[*options, "--servers", url]).status == 0
        assert run("export", "--servers", url).stdout.splitlines()[1:] == [
            f"daily@1d,{day(3)}T00:00:00-07:00,1",
            f"daily@1d,{day(2)}T00:00:00-07:00,2",
            f"hourly@1h,{day(3)}T17:00:00-07:00,3",
            f"monthly@1mo,{month}T00:00:00-07:00,4",
        ]


@pytest.mark.parametrize(
    "midnight",
    [" 00:00:00+02:00", "t00:00:00+02:00", "T00:00:00.000+02:00", "T00:00:00 02:00", "T00:00:00z"],
)
def test_every_spelling_of_midnight_keeps_its_date(run, load, midnight):
    with run_node("--time-zone", "America/Phoenix") as url:
        assert load(f"daily@1d,{day(2)}{midnight},5", options=["--servers", url]).status == 0
        assert run("get", "daily@1d", "--at", day(2), "--servers", url).stdout == "5\n"


def test_row_with_a_unix_time_does_not_move_the_dates_of_an_export(run, load):
    load(f"mixed/a@1d,{day(2)}T00:00:00+02:00,1", f"mixed/b@1d,{time.time():.0f},1")
    assert run("get", "mixed/a@1d", "--at", day(2)).stdout == "1\n"


def test_midnight_is_an_instant_in_a_file_of_events(run, load):
    load(f"events@1d,{day(2)}T00:00:00+02:00,1", f"events@1d,{day(2)}T00:01:40+02:00,1")
    assert run("get", "events@1d", "--at", day(3)).stdout == "2\n"


@pytest.mark.parametrize(
    "zone, is_refused", [("America/Phoenix", True), ("UTC", False), ("Asia/Tokyo", False)]
)
def test_one_time_of_day_does_not_move_the_other_rows(run, load, zone, is_refused):
    sums = [f"a@1d,{day(ago)}T00:00:00Z,{ago}" for ago in (900, 4, 3)]
    with run_node("--time-zone", zone) as url:
        options = ["--skip-rejected", "--servers", url]
        status, _, errors = load(*sums, f"b@1d,{day(2)}T15:00:00Z,1", options=options)
        count = run("get", "a@1d", "--at", day(3), "--servers", url).stdout
    assert (status, count) == ((1, "0\n") if is_refused else (0, "3\n"))
    assert ("line 4: this row has a time of day" in errors) == is_refused


def test_midnights_may_be_on_another_day_of_the_same_month(load):
    month = f"{day(40):%Y-%m}"
    lines = [f"a@1mo,{month}-{time}:00:00Z,1" for time in ("10T00", "11T00", "12T15")]
    with run_node("--time-zone", "America/Phoenix") as url:
        assert load(*lines, options=["--servers", url]).status == 0


def test_file_that_is_cut_off_within_a_number_gets_a_warning(run, tmp_path):
    (tmp_path / "cut.csv").write_text("cut/a,1500\ncut/b,15")
    status, _, errors = run("import", tmp_path / "cut.csv")
    assert status == 0  # Some spreadsheets end a complete file like that.
    assert "cut off: 'cut/b,15'" in errors


def test_repeated_import_does_not_pretend_to_add_the_skipped_rows(run, load, monkeypatch):
    with run_node("--max-counters", "2") as url:
        monkeypatch.setenv("COUNTER_SERVERS", url)
        load("a,1", "other,1")
        assert "skipped: 1" in load("a,5", "b,5", options=[*add(), "--skip-rejected"]).stdout
        run("delete", "other")
        wait_until(lambda: load("b,5", options=["--dry-run"]).status == 0)
        status, output, errors = load("a,5", "b,5", options=add())
        assert status == 1
        assert output == "rows imported: 0\nrows that an earlier run added or skipped: 2\n"
        assert "--set" not in errors, "it would erase the 1 that `a` had before"
        assert "a file with only those rows" in errors

        load("b,5", options=add("the-rest"))
        assert run("ls").stdout == "a\t6\nb\t5\n"


def test_file_that_is_rejected_entirely_fails_and_can_be_added_later(run, load, monkeypatch):
    with run_node("--max-counters", "2") as url:
        monkeypatch.setenv("COUNTER_SERVERS", url)
        run("incr", "other")
        status, _, errors = load("a,5", "b,5", options=["--skip-rejected"])
        assert status == 1
        assert "nothing was imported" in errors
        run("delete", "other")
        assert load("a,5", "b,5", options=add()) == (0, "rows imported: 2\n", "")
        assert run("ls").stdout == "a\t5\nb\t5\n"


def test_import_with_a_token_adds_nothing_twice_after_skipping(run, load, tmp_path, monkeypatch):
    tokens = write_private(tmp_path / "tokens", "write admin")
    with run_node("--max-counters", "2", "--token-file", tokens) as url:
        monkeypatch.setenv("COUNTER_SERVERS", url)
        monkeypatch.setenv("COUNTER_TOKEN", "admin")
        load("b/x,1", "other,1")
        load("a/x,5", "b/x,5", options=[*add(), "--skip-rejected"])
        run("delete", "other")
        load("a/x,5", "b/x,5", options=add())
        assert run("get", "b/x").stdout == "6\n"


def test_repeated_import_leaves_out_a_batch_that_it_had_skipped(run, load, monkeypatch):
    full_batch = [f"a/{number},1" for number in range(1000)]
    with run_node("--max-counters", "1001") as url:
        monkeypatch.setenv("COUNTER_SERVERS", url)
        load(*full_batch, "other,1")
        assert "skipped: 1" in load(*full_batch, "b,5", options=[*add(), "--skip-rejected"]).stdout
        run("delete", "other")
        load("b,5")

        load(*full_batch, "b,5", options=add())
        assert run("get", "b").stdout == "5\n"


@pytest.mark.parametrize("other_rows", [1, 1000], ids=["in one batch", "in a batch of its own"])
def test_import_adds_nothing_twice_after_keep_is_raised(
    run, load, tmp_path, monkeypatch, other_rows
):
    tokens = write_private(tmp_path / "tokens", "write admin")
    monkeypatch.setenv("COUNTER_TOKEN", "admin")
    node_options = ["--token-file", tokens, "--data", tmp_path / "counts.db"]
    old_row = f"a/x@1d,{day(500)},5"
    lines = [f"b/{number},1" for number in range(other_rows)] + [old_row]

    with run_node(*node_options) as url, Counters(url, token="admin") as counters:
        options = [*add(), "--skip-rejected", "--servers", url]
        assert "skipped: 1" in load(*lines, options=options).stdout
        counters.increment("saved", durable=True)

    with run_node(*node_options, "--keep", "@1d=600") as url:
        monkeypatch.setenv("COUNTER_SERVERS", url)
        wait_until(lambda: load(old_row).status == 0)
        load(*lines, options=add())
        assert run("get", "a/x@1d", "--at", day(500)).stdout == "5\n"
        assert run("get", "b/0").stdout == "1\n"


def test_row_that_an_earlier_run_added_is_not_reported_as_skipped(run, load, monkeypatch):
    with run_node("--max-counters", "2") as url:
        monkeypatch.setenv("COUNTER_SERVERS", url)
        load("a,5", "b,5", options=add())
        run("delete", "b")
        run("incr", "other")
        _, output, errors = load("a,5", "b,5", options=[*add(), "--skip-rejected"])
    assert output == "rows imported: 0\nrows that an earlier run added or skipped: 2\n"
    assert "b,: " not in errors


def test_skipped_rows_are_named_with_advice_on_loading_them(load):
    errors = load("named/a,1", "named/b@1d,soon,3", options=["--skip-rejected"]).stderr
    assert "named/b@1d,soon: " in errors
    assert "a file with only those rows" in errors


def test_dry_run_names_the_rows_that_it_would_skip(load):
    result = load("dry/a,1", "dry/b@1d,2001-01-01,1", options=["--skip-rejected", "--dry-run"])
    assert result.stdout == "rows to import: 1\n"
    assert "dry/b@1d,2001-01-01: " in result.stderr


@pytest.mark.parametrize("rows_between", [0, 1500])
@pytest.mark.parametrize(
    "first, second",
    [
        (f"a@1d,{day(2)}", f"a@1d,{day(2)}T00:00:00Z"),
        (f"a@1d,{day(2)}", f"a@24h,{day(2):%Y/%m/%d}"),
        (f"a@1d,{day(2)}", f"a@1d,{calendar.timegm(day(2).timetuple())}"),
        (f"a@1h,{day(1)}T10:00:00Z", f"a@60m,{day(1)} 12:00:00+02"),
        (f"a@1mo,{day(40):%Y-%m}", f"a@1mo,{day(40):%Y-%m}-01"),
    ],
)
def test_set_adds_up_two_spellings_of_a_window(
    load, connect, counter_node, first, second, rows_between
):
    lines = [f"{first},5", *(f"other/{number},1" for number in range(rows_between)), f"{second},7"]
    assert load(*lines, options=["--set", "--servers", counter_node]).status == 0
    assert connect(counter_node).sum("a@", last="all").total == 12
