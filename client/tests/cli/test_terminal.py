"""The tables and progress bars that the command shows at a terminal, and only there."""

import os
import re
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import pytest
from counter_client.cli.bulk.client import BulkClient
from counter_client.cli.output import show_progress, warn
from scripted_node import response

from tests.helpers import wait_until

pytest.importorskip("rich")

ESCAPE_CODE = re.compile(r"\x1b\[[0-9;?]*[a-zA-Z]")
HIDE_CURSOR = b"\x1b[?25l"
ERASE_LINE = "\r\x1b[2K"
SLOW_COMMAND = """
import sys
from counter_client import cli
from counter_client.cli.bulk.client import BulkClient
BulkClient.send_batch = lambda *_, **__: sys.stdin.read()
cli.main()
"""


@pytest.fixture
def terminal(capsys, monkeypatch):
    """Make standard output and standard error look like a terminal with 80 columns."""
    monkeypatch.setattr(type(sys.stdout), "isatty", lambda _stream: True, raising=False)
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.delenv("NO_COLOR", raising=False)


@pytest.fixture
def show(run, terminal):
    """A function that runs the command at a terminal, and returns the lines that a person sees."""
    return lambda *arguments: ESCAPE_CODE.sub("", run(*arguments).stdout).splitlines()


@pytest.fixture
def slow_delete(run, counters, monkeypatch):
    """A command that is showing progress on a real terminal: (process, terminal, its output)."""
    pty = pytest.importorskip("pty")
    counters.increment("waiting/a")
    monkeypatch.setenv("TERM", "xterm")
    ours, theirs = pty.openpty()
    command = [sys.executable, "-c", SLOW_COMMAND, "delete", "--prefix", "waiting/", "--yes"]
    streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": theirs}
    with open(ours, "rb", buffering=0) as terminal, subprocess.Popen(command, **streams) as process:
        os.close(theirs)
        screen = b""
        while screen.count(b"Deleting") < 3:
            screen += terminal.read(4096)
        yield process, terminal, screen


def read_rows(lines):
    """Return the words of a table's heading and of its rows, without the rule and the bars."""
    heading, _rule, *rows = [re.sub("[▀-▟]", "", line).split() for line in lines]
    return [heading, *rows]


def test_ls_aligns_the_counts_and_groups_their_digits(show, counters):
    counters.increment_many({"aligned/a": 1_234_567, "aligned/longer": -5})
    heading, _rule, *rows = [line.rstrip() for line in show("ls", "aligned/")]
    assert heading == "Name                 Count"
    assert rows == ["aligned/a        1,234,567", "aligned/longer          -5"]


def test_top_has_bars_in_proportion(show, counters):
    counters.increment_many({"bars/a": 100, "bars/b": 50})
    assert [line.count("█") for line in show("top", "bars/")[2:]] == [20, 10]


def test_a_single_count_and_json_stay_plain(run, terminal, counters):
    counters.increment("plain/a", 12_345)
    assert run("get", "plain/a").stdout == run("sum", "plain/").stdout == "12345\n"
    assert run("ls", "plain/", "--json").stdout == '{"plain/a": 12345}\n'


def test_a_name_is_never_markup(show, counters):
    name = "markup/[bold]:smile:[/red]"
    counters.increment(name)
    assert read_rows(show("ls", "markup/"))[1] == [name, "1"]


def test_a_long_name_wraps_instead_of_cutting_off_the_count(show, counters):
    counters.increment("wrapped/" + "x" * 248, 2**53 - 1)
    lines = show("top", "wrapped/")
    assert max(map(len, lines)) <= 80
    assert "9,007,199,254,740,991" in lines[2]
    assert "".join(lines).count("x") == 248


def test_a_narrow_terminal_gets_no_bars(show, counters, monkeypatch):
    counters.increment("narrow/a", 2**53 - 1)
    monkeypatch.setenv("COLUMNS", "32")
    assert show("top", "narrow/")[2].split() == ["narrow/a", "9,007,199,254,740,991"]


@pytest.mark.parametrize("columns", [0, 20, 31])
def test_a_terminal_without_room_for_a_count_gets_plain_lines(show, counters, monkeypatch, columns):
    counters.reset("tight/a", 2**53 - 1)
    monkeypatch.setenv("COLUMNS", str(columns))
    assert show("top", "tight/") == [f"tight/a\t{2**53 - 1}"]


def test_status_is_not_empty_in_a_terminal_without_columns(show, monkeypatch):
    monkeypatch.setenv("COLUMNS", "0")
    assert "".join(show("status")).strip()


def test_no_color_is_obeyed(run, terminal, counters, monkeypatch):
    counters.increment("color/a")
    cyan = "\x1b[36"
    assert cyan in run("top", "color/").stdout
    monkeypatch.setenv("NO_COLOR", "1")
    assert cyan not in run("top", "color/").stdout


def test_history_begins_at_the_first_count_unless_it_has_a_period(show, counters):
    day = datetime.now(UTC).date() - timedelta(2)
    counters.increment("begins@1d", 7, at=day)
    assert read_rows(show("history", "begins@1d"))[:2] == [["Day", "Count"], [str(day), "7"]]
    assert len(read_rows(show("history", "begins@1d", "--last", 9))) == 1 + 9


def test_a_sum_labels_its_windows_by_their_width(show, counters):
    counters.increment("labels/a@1mo", 3)
    month = f"{datetime.now(UTC):%Y-%m}"
    assert read_rows(show("sum", "labels/", "--by-window")) == [["Month", "Count"], [month, "3"]]


def test_a_listing_that_is_too_long_for_a_table_is_complete(show, counters, monkeypatch):
    monkeypatch.setattr("counter_client.cli.output.MAX_TABLE_ROWS", 1)
    counters.increment_many({"listing/a": 1, "listing/b": 2, "listing/c": 3})
    assert show("ls", "listing/") == ["listing/a\t1", "listing/b\t2", "listing/c\t3"]


def test_status_has_a_row_for_each_member_but_asks_only_listed_nodes(show, scripted_node):
    unlisted = scripted_node()
    address = str(unlisted).removeprefix("http://")
    peer = {"version": "1", "in_sync": False, "silent_s": 0}
    peers = [
        peer
        | {"id": "b", "address": address, "state": "active", "reachable": True, "in_sync": True},
        peer | {"id": "c", "address": "gone:8080", "state": "dead", "reachable": False},
    ]
    own = {"id": "a", "version": "1", "data": None, "problems": [], "notices": []}
    listed = scripted_node(response(200, {"self": own, "peers": peers}))

    _heading, own_row, *other_rows = read_rows(show("status", "--servers", listed))
    assert own_row[1:] == ["up", "1", "1", "of", "2", "none"]
    assert [row[:2] for row in other_rows[:2]] == [[address, "up"], ["gone:8080", "dead"]]
    assert unlisted.requests == []


def test_a_slow_step_shows_its_progress(run, terminal, counters, capsys, monkeypatch):
    monkeypatch.setattr("counter_client.cli.delete.DELETIONS_PER_BATCH", 1)
    counters.increment_many({"slow/a": 1, "slow/b": 1})
    errors = []

    def has_shown_progress():
        errors.append(capsys.readouterr().err)
        return re.search("Deleting 2 counters.*50%", "".join(errors))

    def delete_slowly(_counters, rows, mode, strict):
        if rows[0].name == "slow/b":
            wait_until(has_shown_progress)

    monkeypatch.setattr(BulkClient, "send_batch", delete_slowly)
    assert run("delete", "--prefix", "slow/", "--yes").stdout == "counters deleted: 2\n"


def test_a_warning_replaces_the_bar_and_an_interrupt_erases_it(terminal, capsys):
    screen = []

    def has_drawn_bar():
        screen.append(capsys.readouterr().err)
        return "Working" in screen[-1]

    with pytest.raises(KeyboardInterrupt), show_progress("Working", 2, lambda: 1):
        wait_until(has_drawn_bar)
        warn("a message")
        wait_until(has_drawn_bar)
        raise KeyboardInterrupt
    assert "50%" in screen[-1]
    lines = ("".join(screen) + capsys.readouterr().err).split("\n")
    assert [line.rpartition(ERASE_LINE)[2] for line in lines] == ["counter: a message", ""]


def test_a_job_in_the_background_draws_nothing(terminal, capsys, monkeypatch):
    is_in_foreground = Mock(return_value=False)
    monkeypatch.setattr("counter_client.cli.terminal._is_in_foreground", is_in_foreground)
    with show_progress("Working"):
        wait_until(lambda: is_in_foreground.call_count > 1)
    assert capsys.readouterr().err == ""


def test_the_cursor_is_visible_in_case_the_command_is_killed(slow_delete):
    _process, _terminal, screen = slow_delete
    assert HIDE_CURSOR not in screen


def test_a_command_outlives_the_terminal_that_showed_its_progress(slow_delete):
    process, terminal, _screen = slow_delete
    terminal.close()
    output, _ = process.communicate()  # This closes standard input, on which the command waits.
    assert (process.returncode, output) == (0, b"counters deleted: 1\n")


def test_a_script_does_not_pay_for_importing_rich(run):
    command = [sys.executable, "-X", "importtime", "-m", "counter_client", "top", "nothing/"]
    imports = subprocess.run(command, capture_output=True, text=True, check=True).stderr.split()
    assert "click" in imports and "rich" not in imports
