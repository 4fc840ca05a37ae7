"""Unique counts, groups and bounds, through the library, the buffer and the command."""

import json

import pytest
from counter_client import OutOfBounds

from tests import helpers


def test_members_count_once_and_totals_are_unions(counters):
    assert counters.add_member("members/a@12mo:unique", "alice") == 1
    counters.increment_many({"members/b@12mo:unique": ["alice", "bob"]})
    total = counters.sum("members/", last=2).total
    assert (total, total.exact) == (2, True)
    assert counters.top("members/", by=1, last=2) == [("members/*@12mo:unique", 2)]
    assert [row.amount for row in counters.rows(match="members/b")] == [2]


def test_a_total_is_read_without_counting_each_window(connect, monkeypatch, one_round):
    monkeypatch.setattr("counter.crdt.uniques.Uniques.by_window", None)
    with helpers.run_node() as node:
        counters = connect(node.url)
        counters.add_member("users@24h:unique", "alice")
        total = counters.count("users@24h:unique", last=2)
    assert (total, total.exact) == (1, True)


def test_the_buffer_takes_members_and_a_large_count_says_that_it_is_an_estimate(counters, run):
    name = "buffered@12mo:unique"
    with counters.buffer(interval=60) as buffer:
        for number in [*range(10_001), 7]:
            buffer.add_member(name, f"user-{number}")
        assert buffer.pending[name] >= 10_001
        assert buffer.flush(60)
    count = counters.count(name, last=2)
    assert (count, count.exact) == (10_001, False)
    for command in "get", "ls", "sum":
        result = run(command, name, "--last", 2)
        assert result.stdout.endswith("10001\n")
        assert "is an estimate" in result.stderr


def test_a_batch_names_the_limit_that_it_hits(counters):
    batch = {"both/team@12mo": {"max": 5}, "both/user": {"max": 1}}
    counters.increment_many(batch)
    with pytest.raises(OutOfBounds) as caught:
        counters.increment_many(batch)
    assert (caught.value.name, caught.value.count, caught.value.retry_after) == ("both/user", 1, 0)


def test_the_command_adds_members_and_counts_them_once_in_a_group(run):
    assert run("incr", "grouped/a/x@12mo:unique", "--member", "alice").stdout == "1\n"
    batch = json.dumps({"grouped/b/x@12mo:unique": "alice"})
    assert json.loads(run("batch", batch).stdout) == {"grouped/b/x@12mo:unique": 1}
    listing = run("ls", "--match", "grouped/*/x", "--by", 3)
    assert listing.stdout == "grouped/*/x@12mo:unique\t1\n"


def test_the_command_names_the_limit_that_a_batch_hits(run):
    batch = json.dumps({"limited/users@12mo:unique": "alice", "limited/seats": {"max": 1}})
    assert json.loads(run("batch", batch).stdout) == {
        "limited/users@12mo:unique": 1,
        "limited/seats": 1,
    }
    error = "counter: limited/seats: a count of 2 would violate max=1\n"
    assert run("batch", batch) == (1, "", error)


def test_an_export_says_that_it_lacks_the_members(run, tmp_path):
    run("batch", '{"lacks/a": 5, "lacks/b@12mo:unique": "alice"}')
    export = run("export", "lacks/")
    assert "use a backup" in export.stderr
    (file := tmp_path / "export.csv").write_text(export.stdout.replace("lacks/", "rest/"))
    assert "a unique counter takes a member" in run("import", file).stderr
    assert run("import", file, "--skip-rejected").status == 0
    assert run("ls", "rest/").stdout == "rest/a\t5\n"
