"""`counter diff`, and what importing its output leads to."""

import calendar
import csv
import io
import random
import subprocess
import sys

import pytest
from counter_client import Row
from counter_client.testing import run_node
from import_options import add
from log_lines import day

HEADER = "name,start,count"
NAME_PARTS = [*"ab ,;|\"'=+é\ufeff", "name", "count", "Total", "NULL", "east total"]


def rows_of(result):
    header, *rows = result.stdout.splitlines()
    assert (result.status, header) == (0, HEADER)
    return rows


def test_only_the_rows_that_differ_are_printed(diff):
    before = ["same,5", "a@1d,2026-12-03,10", "a@1d,2026-12-04,20"]
    after = ["Count;Name;Start", "20;a@24h;2026/12/04", "7;a@1d;2026-12-03", "5;same;", "9;new;"]
    result = diff(before, after)
    assert rows_of(result) == ["a@1d,2026-12-03,-3", "new,,9"]
    assert result.stderr == "counter: rows that differ: 2\n"


@pytest.mark.quick
def test_rows_that_only_before_has_need_a_choice(diff):
    files = ["a,1", "gone,3", "zero,0"], ["a,2"]
    status, output, errors = diff(*files)
    assert (status, output, "only BEFORE has: 1, such as gone" in errors) == (1, "", True)
    assert rows_of(diff(*files, "--missing", "zero")) == ["a,,1", "gone,,-3"]
    assert rows_of(diff(*files, "--missing", "keep")) == ["a,,1"]


@pytest.mark.parametrize(
    "kept, added",
    [
        ("a@1d,2026-11-03T00:00:00Z,5", "a@1d,2026-11-03T15:00:00Z,7"),
        ("a@1d,2026-11-03T15:00:00Z,5", "a@1d,2026-11-03,7"),
        ("a@1mo,2026-11,5", "a@1mo,2026-11-30,7"),
        ("a@1mo,2026-11-30,5", "a@1mo,2026-11-30T23:59:59-05:00,7"),
        ("a@1mo,2026-11-14T09:30:00Z,1\na@1mo,2026-11-15T00:00:00Z,5", "a@1mo,2026-11-15T00:00Z,7"),
        ("a@1mo,2026-11-01,1\na@1mo,2026-11-02,5\na@1mo,2026-10-01,1", "a@1mo,2026-11,7"),
        ("a@3mo,2026-10-01,5", "a@3mo,2026-12,7"),
        ("a@3mo,2026-10-01,5\na@3mo,2026-11-01,5", "a@3mo,2026-11-30,7"),
        ("a@1d,1796256000,5\na@1d,2026-12-04,6", "a@1d,2026-12-03T00:00:00Z,7"),
        ("a@6h,2026-11-03T06:00:00Z,5", "a@6h,2026-11-03T10:00:00Z,7"),
        ("a@2d,2026-11-03,5", "a@2d,2026-11-04,7"),
        ("a@1w,2026-11-02,5", "a@1w,2026-11-08,7"),
        ("a@1h,2026-11-03T10:00:00Z,5", "a@1h,2026-11-03T10:59:00Z,7"),
        ("a@1mo,2026-11-01,1\na@1mo,2026-11-02,5", "a@1mo,2026-11-01T00:00:00Z,7"),
        ("a@1mo,2026-11-01,7\na@1mo,2026-11-02,5", "a@1mo,2026-11,7"),
        ("a@1mo,2026-11-02,5\na@1mo,2026-12-01,5", "a@1mo,2026-11-01,0"),
        ("a@1mo,2026-11-01T04:00Z,1\na@1mo,2026-11-02T05:00Z,5", "a@1mo,2026-11-01T04:00Z,7"),
        ("a@3mo,2026-11-30,5", "a@3mo,2026-11-01,7"),
        ("a@1w,2026-11-02,1\na@1w,2026-11-08,5", "a@1w,2026-11-02,7"),
        ("a@1d,1796274000,1\na@1d,1796277600,5", "a@1d,1796274000,7"),
        ("a@1d,1796259600,5", "a@1d,1796342400,7"),  # 23 hours apart
        ("a@1mo,1794000000,5", "a@1mo,1796083200,7"),  # In New York, both are in November.
        ("a@1d,2026-12-03T05:00Z,1\na@1d,2026-12-03T06:00Z,5", "a@1d,2026-12-03T05:00Z,7"),
        ("a@1d,1796292000,5", "a@1d,1796292060,7"),
        ("a@1d,2026-11-03T23:00:00Z,5", "a@1d,2026-11-04,7"),
        ("a@1h,2026-11-03T10:00Z,1\na@1h,2026-11-03T10:01Z,5", "a@1h,2026-11-03T10:00Z,7"),
    ],
)
def test_a_row_that_may_be_the_sum_of_kept_rows_is_not_added_on_top(diff, kept, added):
    status, output, errors = diff([kept], [added], "--missing", "keep")
    assert (status, output, "full copy of BEFORE" in errors) == (1, "", True)


@pytest.mark.parametrize(
    "name, changed, kept",
    [
        ("a@1mo", "2026-11-05", "2026-11-01"),
        ("a@1mo", "2026-11-01", "2026-12-01"),
        ("a@3mo", "2026-11", "2026-10"),
        ("a@1d", "2026-11-03T10:07:00Z", "2026-11-03T15:00:00Z"),
        ("a@1d", "1796292060", "1796292120"),
        ("a@1d", "1796256000", "1796342400"),  # two midnights
        ("a@1h", "2026-11-03T10:01:00Z", "2026-11-03T10:00:00Z"),
        ("a@1d", "soon", "2026-11-03"),
        ("a@1d", "2026-11-02T24:00:00Z", "2026-11-03"),
        ("a@1mo", "9999-12-31T23:00:00Z", "0001-01-01T01:00:00Z"),
    ],
)
def test_a_row_that_is_no_sum_of_kept_rows_replaces_only_itself(diff, name, changed, kept):
    before = [f"{name},{changed},5", f"{name},{kept},9"]
    [row] = rows_of(diff(before, [f"{name},{changed},7"], "--missing", "keep"))
    assert row.endswith(",2")


@pytest.mark.parametrize(
    "kept, added",
    [
        ("a@3mo,2026-07-01,5", "a@3mo,2026-10-01,7"),
        ("a@1w,2026-11-02,5", "a@1w,2026-11-09,7"),
        ("a@1mo,2026-11-30,5", "a@1mo,2026-12-31,7"),
        ("a@1d,1796292000,5", "a@1d,2026-12-05,7"),
        ("a@1mo,1793491200,5", "a@1mo,2026-11-30T23:00:00-01:00,7"),  # two months, in UTC
        ("a@1d,1796342400,5", "a@1d,2026-12-02T23:00:00-01:00,7"),  # two midnights
    ],
)
def test_a_window_may_be_added_beside_those_that_are_kept(diff, kept, added):
    assert rows_of(diff([kept], [added], "--missing", "keep")) == [added]


def test_an_instant_is_not_corrected_at_a_date(diff):
    """West of Greenwich, these two are different days."""
    files = [HEADER, "a@1d,1796083200,100"], [HEADER, "a@1d,2026-12-01T00:00:00Z,90"]
    rows = rows_of(diff(*files, "--missing", "zero"))
    assert rows == ["a@1d,2026-12-01,90", "a@1d,2026-11-30T23:00:00-01:00,-100"]


def test_an_event_at_midnight_stays_an_instant(diff):
    events = ["a@1d,2026-12-03T10:00:00Z,1"]
    rows = rows_of(diff(events, [*events, "a@1d,2026-12-04T00:00:00Z,7"]))
    assert rows == ["a@1d,2026-12-03T23:00:00-01:00,7"]


def test_another_instant_is_written_as_unix_time(diff):
    assert rows_of(diff([HEADER], ["a@1d,2026-12-03T10:00:00Z,1"])) == ["a@1d,1796292000,1"]


def test_one_time_of_day_does_not_move_the_other_rows(diff):
    sums = ["a@1d,2026-12-03T00:00:00Z,1", "a@1d,2026-12-04T00:00:00Z,2"]
    status, output, errors = diff(sums, [*sums, "b@1d,2026-12-04T15:00:00Z,1"], "--missing", "zero")
    assert (status, output, "AFTER: line 3: this row has a time" in errors) == (1, "", True)


def test_unique_counters_are_left_out(diff):
    result = diff([f"{HEADER},exact", "a,,1,true", "u@1d:unique,2026-12-03,9,true"], ["a,2"])
    assert (rows_of(result), "such as u@1d:unique" in result.stderr) == (["a,,1"], True)
    assert rows_of(diff([HEADER], ["plain:unique,1"])) == ["plain:unique,,1"]


@pytest.mark.parametrize(
    "before, after, error",
    [
        (["a,1"], ["a,1", "b,x"], "AFTER: line 2: the count must be an integer"),
        ([], ["a,1"], "BEFORE: the file is empty"),
        (["a,1"], ["a,1", "\x1b[2J,1"], r"'\x1b[2J' has a control character"),
    ],
)
def test_an_unclear_file_prints_no_rows(diff, before, after, error):
    status, output, errors = diff(before, after)
    assert (status, output, error in errors) == (1, "", True)


def test_an_invalid_time_is_left_for_import_to_reject(diff):
    after = ['a@1d,"=soon,",1', "a@1d,2026-02-30T10:00:00Z,1"]
    assert rows_of(diff([HEADER], after)) == ["a@1d,2026-02-30T10:00:00Z,1", 'a@1d,"\'=soon,",1']


@pytest.mark.parametrize(
    "time", ["2026-12-03T24:00:00Z", "2026-12-03 24:00:00+01", "20261203T240000Z"]
)
def test_the_hour_24_is_not_taken_for_the_next_day(diff, time):
    assert rows_of(diff([HEADER], [f"a@1d,{time},1"])) == [f"a@1d,{time},1"]


def test_one_file_may_be_standard_input(run, tmp_path):
    def diff(*files):
        command = [sys.executable, "-m", "counter_client", "diff", *files]
        return subprocess.run(command, input="a,5\n", capture_output=True, text=True)

    (tmp_path / "before.csv").write_text("a,1\n")
    assert diff(tmp_path / "before.csv", "-").stdout == f"{HEADER}\na,,4\n"
    assert diff("-", "-").returncode == 2


def test_an_export_equals_the_file_that_it_was_imported_from(run, load, diff):
    midnight_in_phoenix = calendar.timegm(day(2).timetuple()) + 7 * 3600
    lines = [
        f"day@24h,{day(3)},1",
        f"day@1d,{midnight_in_phoenix},2",
        f"hour@1h,{day(2)} 12:00:00+02,3",
        f"month@1mo,{day(40):%Y-%m},4",
        "plain,5",
    ]
    with run_node("--time-zone", "America/Phoenix") as url:
        assert load(*lines, options=["--servers", url]).status == 0
        exported = run("export", "--servers", url).stdout.splitlines()
    assert rows_of(diff(lines, exported)) == rows_of(diff(exported, lines)) == []


def generate_names(generator):
    return ["".join(generator.choices(NAME_PARTS, k=generator.randint(1, 3))) for _ in range(40)]


def test_names_are_written_as_in_an_export(run, connect, counter_node, diff):
    names = set(generate_names(random.Random(0)))
    connect(counter_node).write_rows([Row(name, None, 1) for name in names], atomic=True)
    exported = run("export", "--servers", counter_node).stdout
    assert diff([HEADER], [exported]).stdout == exported


def generate_file(generator, names):
    """Return the lines of a file of sums or of events, which spells its times in several ways."""
    clocks = generator.choice([["00:00"], ["00:00", "02:30", "15:00", "23:59"]])
    file = io.StringIO()
    writer = csv.writer(file, quoting=csv.QUOTE_ALL, delimiter=generator.choice(",;\t"))
    writer.writerow(["count", "name", "start"])
    for _ in range(200):
        suffix = generator.choice(["", "@1h", "@1d", "@24h", "@1w", "@1mo"])
        date = day(generator.randint(2, 4))
        starts = [f"{date}T{generator.choice(clocks)}:00{zone}" for zone in ("Z", "+05:30")]
        starts += [calendar.timegm(date.timetuple())]
        starts += {"": [], "@1h": [], "@1mo": [f"{date:%Y-%m}"]}.get(suffix, [date])
        start = generator.choice(starts) if suffix else ""
        writer.writerow(
            [generator.randint(-10_000, 10_000), generator.choice(names) + suffix, start]
        )
    return file.getvalue().splitlines()


@pytest.mark.parametrize("seed", range(6))
def test_importing_the_output_turns_any_before_into_its_after(load, connect, diff, seed):
    generator = random.Random(seed)
    names = generate_names(generator)[:10]
    before, after = generate_file(generator, names), generate_file(generator, names)
    changes = diff(before, after, "--missing", "zero").stdout

    zone = ["UTC", "America/New_York", "Asia/Kolkata"][seed % 3]
    with run_node("--time-zone", zone) as corrected, run_node("--time-zone", zone) as expected:
        assert load(*before, options=["--servers", corrected]).status == 0
        assert load(changes, options=[*add(), "--servers", corrected]).status == 0
        assert load(*after, options=["--servers", expected]).status == 0
        counts = [
            [row for row in connect(url).rows() if row.amount] for url in (corrected, expected)
        ]
    assert counts[0] == counts[1] and len(counts[0]) > 30
