"""The copy that a killed backup, restore or export leaves is deleted by the next command."""

import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import Mock

import pytest

from counter.backup import read_only, scratch
from tests.helpers import DEADLINE_S, PROGRAM, wait_until

pytestmark = pytest.mark.usefixtures("stopped")


@pytest.fixture(autouse=True)
def own_tmpdir(tmp_path, monkeypatch):
    (tmp_path / "tmp").mkdir()
    monkeypatch.setenv("TMPDIR", str(tmp_path / "tmp"))
    monkeypatch.setattr(tempfile, "tempdir", None)


def list_scratch_files():
    return sorted(Path().rglob("counter-scratch-*"))


@contextmanager
def waiting_for_input(line):
    """Run a command until it has its copy and the lock, and kill it at the end of the block."""
    command = [sys.executable, PROGRAM, *line.split()]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            wait_until(lambda: len(list_scratch_files()) == 2)
            yield process
        finally:
            process.kill()


@pytest.mark.parametrize(
    "killed, following",
    [
        ("restore - --data a.db", "backup tmp/new.db --data a.db"),
        ("restore - --data a.db", "export backup.db"),
        ("export -", "restore backup.db --data a.db"),
        ("restore - --data a.db", "--data a.db"),
        ("export -", "--port 0"),
    ],
)
def test_the_next_command_or_node_deletes_an_abandoned_copy(run, killed, following):
    with waiting_for_input(killed):
        pass
    run(following)
    assert list_scratch_files() == []


def test_a_copy_that_is_in_use_stays_however_old_it_is(run):
    with waiting_for_input("export - --data a.db") as process:
        for file in list_scratch_files():
            os.utime(file, (0, 0))
        assert run("export backup.db").status == 0
        output, _ = process.communicate(Path("backup.db").read_bytes(), timeout=DEADLINE_S)
    assert b"orders,,42" in output


def test_the_private_copy_of_a_crashed_file_is_deleted_too(run, monkeypatch):
    monkeypatch.setattr(read_only, "_try_in_place", Mock(return_value=None))
    Path("backups").mkdir()
    with scratch.new_file(Path("backups")) as copy, read_only.connect("a.db", copy, timeout_s=1):
        shutil.copytree("backups", "killed")  # A copy of a lock file is not locked.
    assert len(os.listdir("killed")) == 3

    run("backup killed/new.db --data a.db")
    assert os.listdir("killed") == ["new.db"]


def test_a_data_file_with_a_similar_name_stays(run):
    assert run("restore backup.db --data counter-scratch-database").status == 0
    assert "orders,,42" in run("export counter-scratch-database").stdout


def test_another_users_copy_stays(run, monkeypatch):
    with waiting_for_input("export -"):
        pass
    monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
    assert run("export backup.db").status == 0
    assert len(list_scratch_files()) == 2


def test_a_failed_removal_stops_nothing(run, monkeypatch):
    with waiting_for_input("export -"):
        pass
    monkeypatch.setattr(Path, "unlink", Mock(side_effect=PermissionError("read-only")))
    result = run("--data a.db")
    assert result.status == 0
    assert "cannot delete the copy" in result.stderr
