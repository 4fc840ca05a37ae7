"""`counter move`, against real nodes."""

import contextlib
import random
import re
import secrets
import shlex
import socket
from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import pytest
from counter_client import Row
from counter_client.cli.bulk import barriers
from counter_client.cli.mover import command
from counter_client.testing import run_node
from counter_client.transport.failover import Failover
from counter_client.values import batches

from tests.helpers import wait_until, write_private

DELETE_ADVICE = "counter delete --strict --empty"


def day(age):
    return str(datetime.now(UTC).date() - timedelta(days=age))


def add(counters, rows, **options):
    for batch in batches(rows):
        counters.write_rows(batch, atomic=True, **options)


def read(counters, prefix=""):
    """Return the counts that are not 0, by name and start."""
    return {(name, at): count for name, at, count in counters.rows(prefix) if count}


@pytest.fixture(scope="module")
def shared_node():
    """A node for this file alone, since its tests compare everything under short prefixes."""
    with run_node() as url:
        yield url


@pytest.fixture
def start(run, connect, monkeypatch, tmp_path):
    """A function that starts a node, or one more in the same cluster, and returns its client.

    The command uses all of these nodes, in order.
    """
    clients = []
    secret = write_private(tmp_path / "secret", secrets.token_hex(32))
    with contextlib.ExitStack() as stack:

        def start(*options, **client_options):
            peers = [f"--peers={clients[0].servers[0].removeprefix('http://')}"] if clients else []
            url = stack.enter_context(run_node(f"--secret-file={secret}", *options, *peers))
            clients.append(connect(url, **client_options))
            monkeypatch.setenv("COUNTER_SERVERS", ",".join(each.servers[0] for each in clients))
            return clients[-1]

        yield start


@pytest.fixture
def before_batch(monkeypatch):
    """A function that makes the command call `action(number)` before each batch, from number 1."""
    send_moves = command.send_moves

    def before_batch(action):
        numbers = iter(range(1, 1000))

        def send_after_action(*arguments):
            action(next(numbers))
            return send_moves(*arguments)

        monkeypatch.setattr(command, "send_moves", send_after_action)

    return before_batch


# Renaming and merging


def test_rename_moves_every_window_and_no_similar_counter(run, start):
    node = start()
    add(node, [Row("a@1m", None, 1), Row("a@1mo", None, 2), Row("a", None, 3), Row("ab", None, 4)])
    add(node, [Row("a@1d", day(age), age + 1) for age in range(399)])
    history = node.windows("a@1d")

    status, output, errors = run("move", "a@24h", "b@1d")
    assert (status, output, DELETE_ADVICE in errors) == (0, "windows moved: 399\n", True)
    assert node.windows("b@1d") == history
    assert node.count("a@1d", last="all") == 0

    assert run("move", "a@1m", "b@60s").stdout == "windows moved: 1\n"
    assert run("move", "a", "b").stdout == "windows moved: 1\n"
    assert [name for name, _at in read(node, "a")] == ["a@1mo", "ab"]


def test_merge_adds_to_what_new_has_and_a_second_run_changes_nothing(run, counters):
    counters.increment_many({"merge/a": 1, "merge/b": 20, "merge/c": 300})
    for moved in (2, 0):
        status, output, _ = run("move", "merge/a", "merge/b", "merge/c")
        assert (status, output) == (0, f"windows moved: {moved}\n")
        assert dict(counters.counts("merge/")) == {"merge/a": 0, "merge/b": 0, "merge/c": 321}


@pytest.mark.parametrize("old", ["advised/it's@1d", "-advised@1d"])
def test_the_advised_deletion_removes_old(run, counters, old):
    counters.increment(old, 3)
    _, command, _ = run("move", "--", old, "advised/new@1d").stderr.split("`")
    assert run(*shlex.split(command)[1:]) == (0, "", "")
    assert list(counters.counts(old)) == []


def test_negative_count_moves_with_a_warning(run, counters):
    counters.increment("negative/a", -9)
    status, _, errors = run("move", "negative/a", "negative/b")
    assert (status, counters.count("negative/b")) == (0, -9)
    assert "negative counts, which lower NEW: 1, such as -9 in negative/a" in errors


def test_prefixes_merge_and_leave_their_unique_counters(run, counters):
    counters.increment_many({"site/a/x@1mo": 1, "site/b/x@1mo": 2, "site/a/plain:unique": 4})
    counters.add_member("site/a/users@1mo:unique", "ann")
    status, _, errors = run("move", "--prefix", "site/a/", "site/b/", "site/c/", "--yes")
    assert status == 0
    assert dict(counters.counts("site/c/")) == {"site/c/plain:unique": 4, "site/c/x@1mo": 3}
    assert "left behind: site/a/users@1mo:unique\n" in errors

    counters.increment("site/b/late@1d", at=day(3))
    for advised in re.findall("`counter (.*?)`", errors):
        assert run(*shlex.split(advised), "--yes").status == 0
    kept = ["site/a/users@1mo:unique", "site/b/late@1d", "site/c/plain:unique", "site/c/x@1mo"]
    assert list(dict(counters.counts("site/"))) == kept


def test_any_name_survives_the_export_and_fits_in_a_batch(run, start):
    node = start()
    rng = random.Random(1)
    pieces = [*"'\",;=+-* \\%./\ufeff\uff1d\u00a0", "Total", "é", "😀" * 12]
    names = {"".join(rng.choices(pieces, k=rng.randint(1, 5))) for _ in range(600)}
    rows = [
        Row(f"={name}x{rng.choice(['', ' ', ','])}{rng.choice(['', '@1mo'])}", None, number + 1)
        for number, name in enumerate(sorted(names))
        if "/." not in name
    ]
    add(node, rows)
    before = dict(node.counts())

    assert run("move", "--prefix", "=", " '-", "--yes").status == 0
    moved = {f" '-{name[1:]}": count for name, count in before.items()}
    assert dict(node.counts()) == moved | dict.fromkeys(before, 0)


@pytest.mark.parametrize("zone", ["Europe/Berlin", "Africa/Cairo", "America/Havana"])
def test_windows_keep_their_times_across_summer_time(run, start, zone):
    """In Cairo, summer time skips a midnight. In Havana, its end also repeats one."""
    node = start(f"--time-zone={zone}", "--keep=@3h=3000")
    now = node.now()
    for width, hours in [("3h", 3), ("1d", 24), ("1w", 168), ("1mo", 720)]:
        ages = range(0, 370 * 24, hours)
        add(node, [Row(f"a/x@{width}", now - age * 3600, age + 1) for age in ages])
    expected = {(f"b{name[1:]}", at): count for (name, at), count in read(node).items()}

    assert run("move", "--prefix", "a/", "b/", "--yes").status == 0
    assert read(node) == expected


def test_count_for_tomorrow_moves_too(run, counters):
    counters.increment("tomorrow/a@1d", 5, at=day(-1))
    assert run("move", "tomorrow/a@1d", "tomorrow/b@1d").status == 0
    assert [(row.name, row.amount) for row in counters.rows("tomorrow/")] == [
        ("tomorrow/a@1d", 0),
        ("tomorrow/b@1d", 5),
    ]


def test_dry_run_lists_the_counters_and_changes_nothing(run, counters):
    add(counters, [Row("dry/a/x@1d", day(1), 1), Row("dry/a/x@1d", day(2), 1)])
    before = read(counters, "dry/")
    status, output, errors = run("move", "--prefix", "dry/a/", "dry/b/", "--dry-run")
    assert (status, output, errors) == (0, "dry/a/x@1d\tdry/b/x@1d\nwindows to move: 2\n", "")
    assert read(counters, "dry/") == before


@pytest.mark.parametrize(("answer", "status", "moved"), [("n", 1, 0), ("y", 0, 7)])
def test_prefix_moves_only_once_confirmed(run, counters, monkeypatch, answer, status, moved):
    old, new = f"ask-{answer}/a/", f"ask-{answer}/b/"
    counters.increment(f"{old}x", 7)
    monkeypatch.setattr("click.termui.visible_prompt_func", lambda _prompt: answer)
    assert run("move", "--prefix", old, new).status == status
    assert counters.count(f"{new}x") == moved


# Refusals


@pytest.mark.parametrize(
    ("arguments", "status", "message"),
    [
        ("no/a@1d no/b@1h", 2, "same width"),
        ("no/a@1d no/b", 2, "same width"),
        ("no/a no/b@", 2, "same width"),
        ("no/a@7d no/b@1w", 2, "same width"),
        ("no/a@1d no/a@24h", 2, "given twice"),
        ("no/a@1d no/a@24h no/b@1d", 2, "given twice"),
        ("no/a no/c no/a", 2, "given twice"),
        ("no/u@1d:unique no/v@1d:unique", 2, "unique counter"),
        ("--prefix no/a@1d no/b@1mo", 2, "cannot have an @"),
        ("--prefix no/ no/b/", 2, "overlap"),
        ("--prefix no/a no/", 2, "overlap"),
        ("--prefix no/a no/a yes/", 2, "overlap"),
        ("--prefix no/a no/c no/ yes/", 2, "overlap"),
        ("--prefix no/a ", 2, "empty"),
        ("no/a no/missing no/b", 1, "there is no counter no/missing"),
        ("no/ no/b", 1, "there is no counter no/"),
        ("--prefix no/a no/missing no/b", 1, "no counter begins with no/missing"),
        ("no/a no/..", 1, "a counter name must be"),
        (f"--prefix no/ {'x' * 253}", 1, "a counter name must be"),
        ("no/a no/b --strict", 2, "--strict"),
    ],
)
def test_refusal_changes_nothing(run, counters, arguments, status, message):
    counters.increment_many({"no/a": 1, "no/a@1d": 1, "no/c": 1, "no/long": 1})
    before = read(counters, "no/")
    result = run("move", "--yes", *arguments.split(" "))
    assert (result.status, result.stdout, message in result.stderr) == (status, "", True)
    assert read(counters, "no/") == before


@pytest.mark.parametrize(
    ("grants", "message"),
    [
        (["write a/eu/", "write b/"], "may not read all of a/"),
        (["read a/", "write b/"], "may not write all of a/"),
        (["write a/", "write b/eu/"], "b/us/x"),
    ],
)
def test_token_must_cover_old_and_new(run, start, tmp_path, monkeypatch, grants, message):
    lines = ["write admin", *[grant.replace(" ", " narrow ") for grant in grants]]
    tokens = write_private(tmp_path / "tokens", "\n".join(lines))
    node = start(f"--token-file={tokens}", token="admin")
    node.increment_many({"a/eu/x": 5, "a/us/x": 7})
    monkeypatch.setenv("COUNTER_TOKEN", "narrow")
    status, _, errors = run("move", "--prefix", "a/", "b/", "--yes")
    assert (status, message in errors) == (1, True)
    assert dict(node.counts()) == {"a/eu/x": 5, "a/us/x": 7}


def test_token_needs_no_more_than_old_and_new(run, start, tmp_path, monkeypatch):
    tokens = write_private(tmp_path / "tokens", "write narrow a/\nwrite narrow b/")
    node = start(f"--token-file={tokens}", token="narrow")
    node.increment("a/x", 5)
    monkeypatch.setenv("COUNTER_TOKEN", "narrow")
    for _ in range(2):
        assert run("move", "--prefix", "a/", "b/", "--yes").status == 0
    assert dict(node.counts()) == {"a/x": 0, "b/x": 5}


# Retention and capacity


def test_new_must_be_kept_as_far_back_as_old(run, start):
    node = start("--keep=b@1d=7")
    add(node, [Row("a@1d", day(1), 1), Row("a@1d", day(30), 2)])
    status, _, errors = run("move", "a@1d", "b@1d")
    assert (status, "raise --keep for NEW" in errors) == (1, True)
    assert read(node, "b") == {}


@pytest.mark.parametrize(
    ("rule", "warns"),
    [("a/deep/@1d=800", True), ("b/deep@1d=30", True), ("b/@1d=800", False), ("@1d=30", False)],
)
def test_a_shorter_retention_of_any_counter_gets_a_warning(run, start, rule, warns):
    node = start(f"--keep={rule}")
    node.increment_many({"a/a@1d": 1, "a/deep/x@1d": 1, "a/z@1mo": 1, "a/plain": 1})
    for option in ("--dry-run", "--yes"):
        status, _, errors = run("move", "--prefix", "a/", "b/", option)
        assert (status, "fewer windows" in errors) == (0, warns)
        assert ("under NEW: 1, such as b/deep/x@1d" in errors) == warns


def test_only_a_terminal_is_asked_about_a_shorter_retention(run, start, monkeypatch):
    node = start("--keep=a@1d=800")
    monkeypatch.setattr("click.termui.visible_prompt_func", lambda _prompt: "n")
    for is_terminal, options, left in [(True, [], 1), (True, ["--yes"], 0), (False, [], 0)]:
        monkeypatch.setattr(command, "is_terminal", Mock(return_value=is_terminal))
        node.increment("a@1d")
        assert "fewer windows" in run("move", "a@1d", "b@1d", *options).stderr
        assert node.count("a@1d") == left


def test_window_that_expires_meanwhile_holds_up_no_other(run, start, before_batch):
    node = start("--keep=@1s=2")
    node.increment_many({"a/brief@1s": 1, "a/plain": 5})
    before_batch(lambda _number: wait_until(lambda: not read(node, "a/brief")))
    assert run("move", "--prefix", "a/", "b/", "--yes").stdout == "windows moved: 1\n"
    assert read(node) == {("b/plain", None): 5}


def test_a_listed_node_that_hangs_stops_the_move(run, start):
    """A node that has restarted empty may not know of the frozen peer that has the history."""
    node = start()
    node.increment("a", 3)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        servers = f"{node.servers[0]},127.0.0.1:{silent.getsockname()[1]}"
        status, _, errors = run("move", "a", "b", "--servers", servers)
    assert (status, "may have counts of OLD" in errors, node.count("a")) == (69, True, 3)
    assert run("move", "a", "b", "--servers", servers).status == 0, "a retired address is no harm"


def test_nodes_that_differ_in_keep_move_nothing(run, start):
    """The node that keeps less does not show the older window, so OLD would seem empty."""
    short, long = start("--keep=@1d=7"), start("--keep=@1d=100")
    add(long, [Row("a@1d", day(1), 1), Row("a@1d", day(30), 20)])
    status, _, errors = run("move", "a@1d", "b@1d", "--servers", short.servers[0])
    assert (status, "the same --keep" in errors) == (1, True)
    assert long.count("a@1d", last="all", fresh=True) == 21


@pytest.mark.parametrize(("limit", "status"), [(1300, 1), (2000, 75)])
def test_full_node_gets_no_advice_to_delete(run, start, limit, status):
    node = start(f"--max-windows={limit}")
    add(node, [Row(f"a/{page}@1d", day(age), 1) for page in range(4) for age in range(300)])
    result = run("move", "--prefix", "a/", "b/", "--yes")
    assert (result.status, "delet" in result.stderr) == (status, False)
    assert "raise the nodes' --max-windows" in result.stderr and "again" in result.stderr
    assert node.sum(last="all").total == 1200


# Other writers, and failures


@pytest.mark.quick
def test_increments_that_arrive_meanwhile_move_too(run, counters, before_batch):
    counters.increment("late/a", 100)
    before_batch(lambda number: number == 1 and counters.increment("late/a", 7))
    assert run("move", "late/a", "late/b").status == 0
    assert dict(counters.counts("late/")) == {"late/a": 0, "late/b": 107}


@pytest.mark.parametrize(("old", "new"), [("v/", "v/site:blog/"), ("v/blog/", "v/")])
def test_the_advised_way_between_nested_prefixes_is_exact(run, start, before_batch, old, new):
    """Views keep arriving under NEW, which is a part of OLD or contains it."""
    node = start()
    node.increment_many({f"{old}a@1d": 100, f"{old}blog/b@1d": 5})
    views = [node.increment(f"{new}a@1d")]
    before_batch(lambda _number: views.append(node.increment(f"{new}a@1d")))

    status, _, errors = run("move", "--prefix", old, new)
    assert (status, "--keep rule of OLD" in errors) == (2, True)
    for step in re.findall("  counter (move .*)", errors):
        errors += run(*shlex.split(step), "--yes").stderr
    for deletion in re.findall("`counter (delete .*?)`", errors):
        assert run(*shlex.split(deletion), "--yes").status == 0
    counts = {name: count for name, count in node.counts() if count}
    assert counts == {f"{new}a@1d": 100 + len(views), f"{new}blog/b@1d": 5}


def test_move_says_what_is_left_if_old_is_still_written(run, counters, before_batch):
    counters.increment("busy/a", 100)
    before_batch(lambda _number: counters.increment("busy/a"))
    status, _, errors = run("move", "busy/a", "busy/b")
    assert (status, DELETE_ADVICE in errors) == (75, False)
    assert "windows left: 1, such as 1 in busy/a" in errors and "still writes" in errors
    assert counters.sum("busy/").total == 100 + command.MAX_PASSES


def test_count_that_another_run_has_moved_too_is_corrected(run, counters, before_batch):
    counters.increment("twice/a", 100)
    other_run = {"twice/a": -100, "twice/b": 100}
    before_batch(lambda number: number == 1 and counters.increment_many(other_run))
    assert run("move", "twice/a", "twice/b").status == 0
    assert dict(counters.counts("twice/")) == {"twice/a": 0, "twice/b": 100}


def test_batch_that_two_nodes_have_received_moves_once(run, start, monkeypatch):
    nodes = [start() for _ in range(3)]
    nodes[2].increment_many({"a": 5, "b": 5})
    send = Failover.send

    def send_also_to_last_node(failover, request, deadline):
        if request.key:
            failover.nodes[-1].send(request, deadline)
        return send(failover, request, deadline)

    monkeypatch.setattr(Failover, "send", send_also_to_last_node)
    assert run("move", "a", "b", "c").status == 0
    assert [dict(node.counts()) for node in nodes] == [{"a": 0, "b": 0, "c": 10}] * 3


def test_every_node_has_the_move_even_if_each_request_goes_to_another(run, start, monkeypatch):
    nodes = [start() for _ in range(3)]
    add(nodes[2], [Row(f"a/{number}", None, 1) for number in range(1000)])

    def rotate(failover):
        failover.nodes.append(failover.nodes.pop(0))
        return list(failover.nodes)

    monkeypatch.setattr(Failover, "nodes_in_order", rotate)
    assert run("move", "--prefix", "a/", "b/", "--yes").stdout == "windows moved: 1,000\n"
    assert [(node.sum("a/").total, node.sum("b/").total) for node in nodes] == [(0, 1000)] * 3


def test_move_fails_until_every_node_has_confirmed_it(run, start, monkeypatch):
    """A second run has nothing to write, and must wait for the first run's writes all the same."""
    nodes = [start() for _ in range(3)]
    nodes[0].increment("a", 5)
    repeat_barrier = barriers.repeat_barrier

    def miss_the_third_copy(*arguments, acks):
        return repeat_barrier(*arguments, acks=acks) and acks < 3

    monkeypatch.setattr(barriers, "repeat_barrier", miss_the_third_copy)
    for _ in range(2):
        status, _, errors = run("move", "a", "b")
        assert (status, "not every node" in errors, DELETE_ADVICE in errors) == (75, True, False)
