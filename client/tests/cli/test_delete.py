"""`counter delete`."""

import io
import sys
from datetime import UTC, datetime, timedelta

import pytest
from counter_client.cli.bulk.client import BulkClient
from counter_client.testing import run_node
from scripted_node import COUNTED, CUT, OVERLOADED, response

from tests.helpers import wait_until, write_private

LISTING = response(200, {"counts": {f"x{number}": 1 for number in range(150)}, "next": None})
STANDALONE = response(200, {"self": {"data": None}, "peers": []})


def days_ago(days):
    return datetime.now(UTC).date() - timedelta(days)


@pytest.mark.parametrize("answer, flags, left", [("n", [], 2), ("y", [], 0), ("", ["--yes"], 0)])
def test_delete_by_prefix_needs_confirmation(run, monkeypatch, answer, flags, left):
    for name in ("drafts/a", "drafts/b@1d", "drafts-kept"):
        run("incr", name)
    monkeypatch.setattr(sys, "stdin", io.StringIO(f"{answer}\n"))
    assert run("delete", "--prefix", "drafts/", *flags).status == (1 if left else 0)
    assert len(run("ls", "drafts").stdout.splitlines()) == left + 1


@pytest.mark.parametrize("action, status", [(response(202, {"counts": {"x0": 0}}), 4), (CUT, 75)])
def test_delete_by_prefix_reports_the_fate_of_its_first_batch(
    run, scripted_node, one_round, action, status
):
    node = scripted_node(LISTING, action)
    assert run("delete", "--prefix", "x", "--yes", "--servers", node).status == status


def test_delete_by_prefix_waits_for_an_overloaded_node(run, scripted_node, one_attempt):
    node = scripted_node(LISTING, OVERLOADED, COUNTED, COUNTED, STANDALONE)
    result = run("delete", "--prefix", "x", "--yes", "--strict", "--servers", node)
    assert (result.status, result.stdout) == (0, "counters deleted: 150\n")
    assert [request.query["strict"] for request in node.requests[1:4]] == ["true"] * 3


@pytest.mark.parametrize("options", [[], ["--strict"]])
def test_delete_by_prefix_erases_every_kind_of_counter(run, connect, shared_cluster, options):
    counters = connect(*shared_cluster)
    counters.increment("kinds/days@1d", at=days_ago(40))
    counters.increment_many({"kinds/plain": -1, "kinds/days@1d": 1, "kinds/u@1d:unique": "ann"})
    for number in range(120):  # As JSON, 100 of these names exceed the size of a batch.
        counters.increment(f"kinds/{number}{'é' * 120}")

    result = run("delete", "--prefix", "kinds/", "--yes", "--servers", shared_cluster[1], *options)
    assert result == (0, "counters deleted: 123\n", "")
    assert list(counters.rows("kinds/", fresh=True)) == []


def test_delete_by_prefix_makes_room_in_a_full_node(run, connect):
    with run_node("--max-counters", "150") as url:
        connect(url).increment_many({f"full/{number}": 1 for number in range(150)})
        assert run("incr", "another", "--servers", url).status == 1
        result = run("delete", "--prefix", "full/", "--yes", "--servers", url)
        assert result == (0, "counters deleted: 150\n", "")
        wait_until(lambda: run("incr", "another", "--servers", url).status == 0)


def test_delete_by_prefix_obeys_the_prefixes_of_a_token(run, connect, tmp_path, monkeypatch):
    lines = ["write all", "write some t/a/", "write some t/b/", "read some t/"]
    tokens = write_private(tmp_path / "tokens", "\n".join(lines))
    with run_node("--token-file", str(tokens)) as url:
        counters = connect(url, token="all")
        counters.increment_many({"t/a/x": 1, "t/b/x": 1, "t/b/y": 1, "t/c/y": 1})
        monkeypatch.setenv("COUNTER_SERVERS", url)
        monkeypatch.setenv("COUNTER_TOKEN", "some")

        assert run("delete", "--match", "t/*/x", "--yes") == (0, "counters deleted: 2\n", "")
        assert run("delete", "--match", "t/*/y", "--yes").status == 1
        assert dict(counters.counts()) == {"t/b/y": 1, "t/c/y": 1}


def test_dry_run_lists_what_would_be_deleted(run):
    run("incr", "doomed/a")
    result = run("delete", "--prefix", "doomed/", "--dry-run")
    assert result == (0, "doomed/a\ncounters to delete: 1\n", "")
    assert run("delete", "doomed/a", "--dry-run").status == 2
    assert run("get", "doomed/a").stdout == "1\n"


def test_delete_by_pattern_erases_what_its_preview_lists(run):
    for name in ("spammed/en/casino-1@1d", "spammed/en/about@1d"):
        run("incr", name, "--at", days_ago(3))
    command = ["delete", "--match", "spammed/*/casino*"]
    assert run(*command, "--dry-run").stdout == "spammed/en/casino-1@1d\ncounters to delete: 1\n"
    assert run(*command, "--yes").stdout == "counters deleted: 1\n"
    assert run("ls", "spammed/", "--last", 7, "--fresh").stdout == "spammed/en/about@1d\t1\n"


@pytest.mark.parametrize("arguments", [[""], ["*"], ["a*", "b"], ["a*", "--prefix", "b"]])
def test_delete_refuses_an_empty_pattern_or_a_second_selector(run, arguments):
    assert run("delete", "--dry-run", "--match", *arguments).status == 2


@pytest.mark.parametrize("arguments", [["glob/*"], ["glob/*@1d"], ["--prefix", "glob/*", "--yes"]])
def test_delete_fails_for_a_pattern_in_place_of_a_name(run, counters, arguments):
    counters.increment("glob/a@1d")
    status, _, errors = run("delete", *arguments)
    assert (status, "--match with --dry-run" in errors, "is complete" in errors) == (1, True, True)
    assert counters.count("glob/a@1d") > 0


@pytest.mark.parametrize("arguments", [["star/*@24h"], ["--prefix", "star/*", "--yes"]])
def test_delete_erases_a_counter_with_a_star_in_its_name(run, counters, arguments):
    counters.increment_many({"star/*@1d": 1, "star/a@1d": 1})
    assert run("delete", *arguments).status == 0
    assert list(dict(counters.counts("star/"))) == ["star/a@1d"]


def test_delete_succeeds_for_a_star_that_matches_nothing(run):
    assert run("delete", "no such/*").status == 0


def test_delete_goes_ahead_if_it_cannot_check_a_star(run, scripted_node):
    node = scripted_node(STANDALONE, response(403), COUNTED, STANDALONE)
    assert run("delete", "x*", "--servers", node).status == 0
    assert node.requests[2].line.startswith("DELETE")


def test_a_rerun_that_finds_only_a_pattern_still_waits_for_a_copy(run, scripted_node):
    nothing, permissions = (
        response(200, {"counts": {}, "next": None}),
        response(200, {"read": [""], "write": [""]}),
    )
    node = scripted_node(STANDALONE, nothing, nothing, LISTING, permissions, response(404))
    status, _, errors = run("delete", "x*", "--servers", node)
    assert (status, "is complete" in errors) == (75, False)


def test_deleting_a_name_with_a_star_needs_no_peer(run, scripted_node):
    listing = response(200, {"counts": {"x*": 1}, "next": None})
    node = scripted_node(STANDALONE, listing, COUNTED, STANDALONE)
    assert run("delete", "x*", "--servers", node).status == 0
    assert not any("fresh=active" in request.line for request in node.requests)


def create_empty(counters, *names):
    for amount in 1, -1:
        counters.increment_many(dict.fromkeys(names, amount))


@pytest.mark.parametrize(
    "selector, output",
    [(["--prefix", "race/", "--yes"], "counters deleted: 1\n"), (["race/live"], "")],
)
def test_delete_empty_spares_a_counter_that_is_counted_at_the_last_moment(
    run, counters, monkeypatch, selector, output
):
    send_batch = BulkClient.send_batch

    def count_and_send(*arguments, **options):
        counters.increment("race/live", 7)
        return send_batch(*arguments, **options)

    counters.delete("race/live")
    create_empty(counters, "race/idle", "race/live")
    monkeypatch.setattr(BulkClient, "send_batch", count_and_send)
    result = run("delete", "--empty", *selector)
    assert result == (0, output, "counter: spared, since it has counts: race/live\n")
    assert counters.count("race/live") == 7


def test_delete_empty_names_only_a_few_of_many_spared_counters(run, counters):
    counters.increment_many({f"many/{number}": 1 for number in range(30)})
    status, output, errors = run("delete", "--empty", "--prefix", "many/")
    assert (status, output) == (0, "counters deleted: 0\n")
    assert errors.splitlines()[10:] == ["counter: counters spared in all: 30"]


def test_delete_empty_erases_a_name_only_if_each_window_is_0(run, counters):
    create_empty(counters, "one/a", "one/a@1d", "one/ab")
    counters.increment("one/b@1d", 5, at=days_ago(3))
    counters.increment("one/b@1d", -5)
    counters.add_member("one/u@1d:unique", "ann")

    for name in "one/a", "one/a@24h", "one/missing":
        assert run("delete", "--empty", "--strict", name) == (0, "", "")
    for name in "one/b@1d", "one/u@24h:unique":
        assert run("delete", "--empty", name).stderr.endswith(f"has counts: {name}\n")
    assert list(dict(counters.counts("one/"))) == ["one/ab", "one/b@1d", "one/u@1d:unique"]


def test_delete_empty_notices_a_name_without_its_window(run, counters):
    create_empty(counters, "hinted@1d")
    assert "did you mean hinted@1d?" in run("delete", "--empty", "hinted").stderr


def test_delete_empty_erases_nothing_if_the_token_may_not_write_a_name(
    run, connect, tmp_path, monkeypatch
):
    tokens = write_private(tmp_path / "tokens", "write all\nwrite some t/a/\nread some t/")
    with run_node("--token-file", str(tokens)) as url:
        counters = connect(url, token="all")
        create_empty(counters, "t/a/x", "t/b/x")
        monkeypatch.setenv("COUNTER_TOKEN", "some")

        status, _, errors = run("delete", "--empty", "--prefix", "t/", "--yes", "--servers", url)
        assert (status, "t/b/x" in errors, "nothing was deleted" in errors) == (1, True, True)
        assert list(dict(counters.counts())) == ["t/a/x", "t/b/x"]


def test_delete_empty_reports_an_unconfirmed_deletion(run, scripted_node, one_round):
    dry_run = response(200, {"counts": {}, "rejected": []})
    unconfirmed = response(202, {"counts": {"x": 0}, "rejected": [], "acks": 1})
    node = scripted_node(response(200, {"name": "x", "count": 0}), dry_run, unconfirmed)
    assert run("delete", "--empty", "--strict", "x", "--servers", node).status == 4


def test_delete_empty_stops_if_the_node_refuses_its_dry_run(run, scripted_node):
    refusal = {"type": "about:blank", "detail": "the batch is invalid"}
    node = scripted_node(response(200, {"name": "x", "count": 0}), response(400, refusal))
    status, _, errors = run("delete", "--empty", "x", "--servers", node)
    assert (status, "the batch is invalid" in errors, len(node.requests)) == (1, True, 2)
