"""A restore replaces the counts completely or not at all, and never destroys a file."""

import gzip
import io
import itertools
import os
import shutil
import sqlite3
import sys
import time
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from counter.cluster.protocol import Member
from counter.crdt.table import new_id
from tests.disk.files import full_disk, load, open_file, save
from tests.helpers import HOUR, add, count, new_store

pytestmark = pytest.mark.usefixtures("stopped")
with_and_without_check = pytest.mark.parametrize("command", ["restore", "restore --check"])
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can change a file's owner")


def read_files():
    return {path: path.read_bytes() for path in Path().rglob("*") if path.is_file()}


def count_orders(path):
    return count(load(path), "orders")


def assert_refuses(run, line, message):
    before = read_files()
    result = run(line)
    assert result.status in (1, 2)
    assert message in result.stderr
    assert read_files() == before


@pytest.mark.quick
def test_restore_replaces_the_counts_and_can_be_undone(run):
    result = run("restore backup.db --data a.db")
    assert (result.status, count_orders("a.db")) == (0, 42)
    assert Path("a.db").stat().st_mode & 0o777 == 0o600
    assert "delete the folders before-restore-*" in result.stdout

    previous_file = result.stdout.rpartition(": ")[2].strip()
    shutil.copy(previous_file, "previous.db")
    assert run("restore previous.db --data a.db").status == 0
    assert count_orders("a.db") == 43


def test_restore_says_that_restoring_every_node_is_a_rollback(run):
    lines = run("restore backup.db --data a.db").stdout.splitlines()
    assert lines[1].startswith("to repair only this node, start it with --peers")
    assert lines[2].startswith("to roll back the cluster, which loses every write since the backup")


def test_restore_reads_standard_input(run, monkeypatch):
    backup = io.TextIOWrapper(io.BytesIO(Path("backup.db").read_bytes()))
    monkeypatch.setattr(sys, "stdin", backup)
    assert run("restore - --data a.db").status == 0
    assert count_orders("a.db") == 42


def test_input_that_is_no_backup_is_refused_before_it_is_copied(run, monkeypatch):
    zeros = io.BytesIO(bytes(1_000_000))
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(zeros))
    assert_refuses(run, "restore - --data a.db", "is not a data file")
    assert zeros.tell() < 1000


def test_restore_says_if_there_was_no_data_file(run):
    assert "check that this is the node's --data" in run("restore backup.db --data typo.db").stdout


@pytest.mark.parametrize("has_hard_links", [True, False])
def test_second_restore_keeps_the_file_from_before_the_first(run, monkeypatch, has_hard_links):
    if not has_hard_links:
        monkeypatch.setattr(os, "link", Mock(side_effect=PermissionError))
    original = Path("a.db").read_bytes()
    assert [run("restore backup.db --data a.db").status for _ in range(2)] == [0, 0]
    assert original in read_files().values()
    assert {path.stat().st_mode & 0o777 for path in read_files()} == {0o600}


def test_damaged_data_file_behind_a_symbolic_link_is_replaced_and_kept(run):
    Path("a.db").write_bytes(b"damaged")
    Path("a.db-journal").write_bytes(b"damaged too")
    Path("link.db").symlink_to("a.db")
    assert run("restore backup.db --data link.db").status == 0
    assert {b"damaged", b"damaged too"} <= set(read_files().values())
    assert count_orders("a.db") == 42


def test_restored_copy_has_neither_the_peers_nor_the_writer_id_of_the_original(run):
    _store, file = open_file("a.db", members=[Member(new_id(), "peer:1", "5.0.0")])
    file.close(writer=new_id())
    shutil.copy("a.db", "copy.db")
    assert run("restore copy.db --data a.db").status == 0

    _store, file = open_file("a.db")
    file.close()
    assert (file.loaded_members, file.loaded_writer_id) == ([], None)


# Refusals


def test_restore_refuses_the_file_of_a_running_node(run, running):
    result = run("restore backup.db --data a.db")
    assert result.status == 1
    assert "a.db is in use" in result.stderr


def test_check_accepts_the_file_of_a_running_node(run, running):
    result = run("restore --check backup.db --data a.db")
    assert result.status == 0
    assert "the backup can be restored" in result.stdout


@pytest.mark.parametrize("data", ["a.db", "new.db"])
def test_check_changes_nothing(run, data):
    before = read_files()
    assert run(f"restore --check backup.db --data {data}").status == 0
    assert read_files() == before


@pytest.mark.quick
@with_and_without_check
@pytest.mark.parametrize(
    "damage",
    [
        pytest.param(lambda _good: b"", id="empty"),
        pytest.param(lambda good: b"a message\n" + good, id="after other output"),
        pytest.param(lambda good: good[:-4096], id="truncated"),
        pytest.param(lambda good: good.replace(b"orders", b"orderz"), id="changed"),
    ],
)
def test_damaged_backup_is_refused(run, command, damage):
    Path("bad.db").write_bytes(damage(Path("backup.db").read_bytes()))
    assert_refuses(run, f"{command} bad.db --data a.db", "is damaged")


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("restore cut.db --data a.db", "use another backup"),
        ("restore --check - --data a.db", "use another backup"),
        ("export cut.db", "use another backup"),
        ("backup new.db --data cut.db", "move it aside"),
        ("backup new.db --data cut.db", "Only a node without peers needs a backup"),
    ],
)
def test_advice_for_damage_suits_the_kind_of_file(run, monkeypatch, line, advice):
    Path("cut.db").write_bytes(Path("backup.db").read_bytes()[:-5000])
    with open("cut.db") as file:
        monkeypatch.setattr(sys, "stdin", file)
        assert_refuses(run, line, advice)


@with_and_without_check
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("missing.db --data a.db", "cannot use missing.db"),
        ("backup.db", "--data or COUNTER_DATA"),
        ("backup.db --data .", "is not a file"),
        ("backup.db --data nowhere/a.db", "nowhere"),
        ("backup.db --data a.db --cluster other", "was written with --cluster counter"),
        ("backup.db --data a.db --time-zone Asia/Tokyo", "--time-zone UTC"),
        ("a.db --data backup.db", "the two look swapped"),
        ("a.db --data a.db", "is both the backup and --data"),
    ],
)
def test_wrong_arguments_are_refused(run, command, arguments, message):
    assert_refuses(run, f"{command} {arguments}", message)


def test_compressed_backup_gets_advice(run):
    Path("backup.db.gz").write_bytes(gzip.compress(Path("backup.db").read_bytes()))
    assert_refuses(run, "restore backup.db.gz --data a.db", "unpack it first")


def test_named_pipe_gets_advice(run):
    os.mkfifo("pipe")
    with open("pipe", "r+b", buffering=0) as pipe:
        pipe.write(Path("backup.db").read_bytes()[:4096])
        assert_refuses(run, "restore pipe --data a.db", "give - as the file")


@with_and_without_check
def test_backup_without_counters_is_refused(run, command):
    load("empty.db")
    assert_refuses(run, f"{command} empty.db --data a.db", "has no counters")


@with_and_without_check
def test_keep_is_refused_only_if_the_node_would_delete_windows(run, command):
    store = new_store()
    add(store, "views@1d", now=time.time() - 100 * 24 * HOUR)
    save("history.db", store)
    line = f"{command} history.db --data a.db --keep @1d=30"
    assert_refuses(run, f"{line} --confirm-keep @1d=30", "would delete windows of views@1d")
    assert "ignores --keep" in run(line).stderr


@with_and_without_check
@pytest.mark.parametrize("has_left", [False, True])
def test_short_keep_of_one_node_does_not_spread_to_the_others(run, command, has_left):
    peer = Member(new_id(), "peer:1", "5.0.0", has_left=has_left)  # It keeps the default.
    store, file = open_file("history.db", members=[peer], keep=["view@1d=30"])
    add(store, "views@1d")
    file.close()
    line = f"{command} history.db --data a.db"
    if not has_left:
        assert_refuses(run, line, "400 windows of views@1d; give every node --keep view@1d=400")
        line += " --keep view@1d=400"
    assert run(line).status == 0


@with_and_without_check
def test_full_disk_changes_nothing(run, command):
    with full_disk(4096):
        assert_refuses(run, f"{command} backup.db --data a.db", "free space")


# Failures halfway


class Killed(BaseException):
    """Stands for the end of the process."""


def leave_journal(folder):
    """Copy a.db to a new folder, in the state that a crash during a save would leave."""
    folder.mkdir()
    with closing(sqlite3.connect("a.db")) as db:
        db.executescript("PRAGMA cache_size = 1; BEGIN; DELETE FROM rows")
        db.executemany("INSERT INTO rows VALUES (?, ?, 1)", [(n, "x" * 999) for n in range(200)])
        for name in "a.db", "a.db-journal":
            shutil.copy(name, folder)


def kill_at_step(monkeypatch, step):
    """Make a certain change to the file system fail, and all later ones."""
    steps = itertools.count(1)

    def sabotage(function):
        def call(*arguments, **options):
            if next(steps) >= step:
                raise Killed
            return function(*arguments, **options)

        return call

    for name in "link", "unlink", "replace", "mkdir", "fsync":
        monkeypatch.setattr(os, name, sabotage(getattr(os, name)))


def test_kill_at_any_step_leaves_either_the_old_counts_or_the_new(run, monkeypatch):
    outcomes = set()
    for step in itertools.count(1):
        leave_journal(Path(str(step)))
        try:
            with monkeypatch.context() as patch:
                kill_at_step(patch, step)
                run(f"restore backup.db --data {step}/a.db")
            break
        except Killed:
            outcomes.add(count_orders(f"{step}/a.db"))

    assert outcomes == {42, 43}
    [previous_file] = Path(str(step)).glob("before-restore-*/a.db")
    assert count_orders(previous_file) == 43


def test_each_step_is_flushed_before_the_next_begins(run, monkeypatch):
    """Unlike a kill, a power cut may lose any change that has not been flushed."""
    folder = Path("crashed")
    leave_journal(folder)
    data = folder / "a.db"
    old_inode = data.stat().st_ino
    flushed = {"untouched": set(), "journal gone": set(), "replaced": set()}

    def record_flush(descriptor):
        if data.stat().st_ino != old_inode:
            stage = "replaced"
        else:
            stage = "untouched" if (folder / "a.db-journal").exists() else "journal gone"
        flushed[stage].add(os.fstat(descriptor).st_ino)

    monkeypatch.setattr(os, "fsync", record_flush)
    assert run(f"restore backup.db --data {data}").status == 0

    [kept] = folder.glob("before-restore-*")
    for path in data, kept / "a.db", kept / "a.db-journal", kept, folder:
        assert path.stat().st_ino in flushed["untouched"], path
    assert folder.stat().st_ino in flushed["journal gone"]
    assert folder.stat().st_ino in flushed["replaced"]


# Root and the files of another user, who could lay traps for root


@as_root
@with_and_without_check
def test_root_does_not_replace_the_file_of_another_user(run, command):
    os.chown("a.db", 1234, 5678)
    assert_refuses(run, f"{command} backup.db --data a.db", "belongs to user 1234, so run this as")


@as_root
@pytest.mark.parametrize(
    ("line", "status"),
    [("restore a.db --data new.db", 0), ("backup new.db --data a.db", 3), ("export a.db", 0)],
)
def test_root_may_read_the_file_of_another_user(run, line, status):
    os.chown("a.db", 1234, 5678)
    assert run(line).status == status


@as_root
def test_a_node_that_runs_as_root_is_told_what_to_do_with_the_file_of_another_user(run):
    os.chown("a.db", 1234, 5678)
    assert_refuses(run, "restore backup.db --data a.db", "stop it and move its data file aside")
    os.rename("a.db", "aside.db")
    assert run("restore backup.db --data a.db").status == 0


@as_root
def test_root_does_not_follow_the_link_of_another_user(run):
    os.symlink("a.db", "link.db")
    os.lchown("link.db", 1234, 5678)
    assert_refuses(run, "restore backup.db --data link.db", "belongs to user 1234")


@as_root
def test_root_creates_no_data_file_in_the_folder_of_another_user(run):
    os.mkdir("data")
    os.chown("data", 1234, 5678)
    assert_refuses(run, "restore backup.db --data data/a.db", "belongs to user 1234")


@as_root
@pytest.mark.parametrize("is_moved_aside", [False, True])
def test_a_node_that_runs_as_root_can_be_restored_in_any_folder(run, is_moved_aside):
    os.chown(".", 1234, 5678)
    if is_moved_aside:
        os.rename("a.db", "damaged.db")
    assert run("restore backup.db --data a.db").status == 0
    assert count_orders("a.db") == 42
