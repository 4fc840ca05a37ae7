"""`counter export`."""

import random
import re

import pytest
from counter_client import Row
from counter_client.testing import run_node
from log_lines import day

CSV = "name,start,count\norders,,7\n"
EXPORT = (
    "HTTP/1.1 200 OK\r\nContent-Type: text/csv\r\nConnection: close\r\n"
    f"Content-Length: {len(CSV)}\r\n\r\n{CSV}"
).encode()


def test_export_and_import_copy_windows_to_another_cluster(run, load, counter_node):
    run("incr", 'copy/a,"b"', -3)
    run("incr", "copy/daily@1d", 5, "--at", day(300))
    run("incr", "copy/daily@1d", 6)
    run("incr", "copy/hourly@1h", 7)
    run("incr", "copy/monthly@1mo", 8, "--at", day(300))
    exported = run("export", "copy/").stdout
    assert len(exported.splitlines()) == 6
    assert load(exported, options=["--servers", counter_node]).status == 0
    assert run("export", "copy/", "--servers", counter_node).stdout == exported


def test_formulas_are_escaped_in_an_export_and_restored_by_an_import(run, load, counter_node):
    names = ["=1", "=a;=6*7;@1d", "=b;'=6*7", '=c," +1', "=d;'"]
    for name in names:
        run("incr", name)
    exported = run("export", "=").stdout
    assert not re.search(r'(^|[,;])[ "]*[-+=@]', exported, re.MULTILINE)
    load(exported, options=["--servers", counter_node])
    assert run("ls", "=", "--servers", counter_node).stdout.splitlines() == [
        f"{name}\t1" for name in names
    ]


def test_export_of_an_incomplete_period_fails(run, monkeypatch):
    with run_node("--keep", "short@1d=7") as url:
        monkeypatch.setenv("COUNTER_SERVERS", url)
        run("incr", "long@1d")
        run("incr", "short@1d")
        assert run("export", "--last", 7).status == 0
        status, output, _ = run("export", "--last", 30)
    assert (status, output) == (1, "")


def test_export_that_is_cut_short_prints_nothing(run, scripted_node, one_round):
    status, output, _ = run("export", "--servers", scripted_node(EXPORT[:-1]))
    assert (status, output) == (69, "")


def test_export_that_is_cut_short_is_repeated_and_printed_once(run, scripted_node, monkeypatch):
    monkeypatch.setattr("counter_client.transport.node.PIECE_BYTES", 4)
    monkeypatch.setattr("counter_client.transport.spool.PIECE_BYTES", 4)
    status, output, _ = run("export", "--servers", scripted_node(EXPORT[:-1], EXPORT))
    assert (status, output) == (0, CSV)


def test_export_refuses_a_file_name_in_place_of_the_prefix(run, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    status, output, errors = run("export", "out.csv")
    assert (status, output) == (2, "")
    assert "put > before its name" in errors

    run("incr", "prices.csv")
    assert run("export", "prices.csv") == (0, "name,start,count\nprices.csv,,1\n", "")
    assert run("export", "views/prices.csv") == (0, "name,start,count\n", "")


def test_empty_export_of_a_counter_that_is_named_like_a_file_succeeds(run):
    run("incr", "quiet.csv@1d")
    assert run("export", "quiet.csv", "--window", "none") == (0, "name,start,count\n", "")


NAME_PARTS = [*"a1 ,;|\"'=+-\\/é語\ufeff\xa0", "  ", "name", "count", "sep=", "Total", "200"]


def generate_rows(generator):
    """Return rows whose names are valid, but made of whatever could mislead a reader of CSV."""
    rows = []
    for _ in range(300):
        name = "".join(generator.choices(NAME_PARTS, k=generator.randint(1, 5)))
        suffix = generator.choice(["", "", "@1d", "@1w", "@1mo", "@1h"])
        at = f"{day(1)}T{generator.randrange(24):02}:00:00Z" if suffix else None
        amount = generator.choice([1, -1, 200, 1200, 4000, 10**12]) * generator.randint(1, 9)
        rows.append(Row(name + suffix, at, amount))
    return rows


@pytest.mark.parametrize("seed", range(4))
def test_any_export_imports_to_the_same_counts(run, connect, tmp_path, seed):
    zone = ["UTC", "America/New_York", "Asia/Kolkata", "Pacific/Auckland"][seed]
    options = [[], ["--set"], ["--add", "--key", "copy"]][seed % 3]
    file = tmp_path / "export.csv"
    with run_node("--time-zone", zone) as source, run_node("--time-zone", zone) as target:
        connect(source).write_rows(generate_rows(random.Random(seed)), atomic=True)
        exported = run("export", "--servers", source).stdout
        file.write_text(exported, "utf-8")
        assert run("import", file, *options, "--servers", target).status == 0
        assert run("export", "--servers", target).stdout == exported
    assert len(exported.splitlines()) > 200


@pytest.mark.parametrize("name", ["Total", "total", "Sum", "Total Result", "Totals:", "All"])
def test_a_counter_that_looks_like_a_total_comes_back(run, load, connect, counter_node, name):
    with run_node() as source:
        connect(source).increment_many({"A": 2, "B": 3, name: 5})
        exported = run("export", "--servers", source).stdout
    assert load(exported, options=["--servers", counter_node]).status == 0
    assert connect(counter_node).count(name) == 5
