"""A data file of version 4.1 is converted completely, or else stays as it was."""

import contextlib
import signal
import sqlite3
import subprocess
import sys
from pathlib import Path

import pytest

from counter.disk import database
from counter.disk.backups import back_up
from counter.errors import DataFileError
from tests.disk.files import dump, full_disk, load, read_folder
from tests.helpers import PROGRAM

KILL_WHILE_CONVERTING = """
import os, sys
from counter.disk import database
from tests.helpers import add, count
from tests.disk.files import load
database.save = lambda *_, **__: os.kill(os.getpid(), 9)
load(sys.argv[1])
"""


def write_old_file(path):
    with contextlib.closing(sqlite3.connect(path)) as db:
        db.executescript(Path(__file__).with_name("data-4.1.sql").read_text(encoding="utf-8"))
    return path


def is_old(path):
    with database.connect(str(path)) as db:
        return database.has_old_format(db)


@pytest.fixture
def old(tmp_path):
    return write_old_file(tmp_path / "data")


@pytest.fixture
def expected(tmp_path_factory):
    return dump(load(write_old_file(tmp_path_factory.mktemp("expected") / "data")))


def test_the_first_start_converts_the_file_in_place_and_says_so(old, expected, caplog):
    caplog.set_level("INFO")
    inode = old.stat().st_ino
    load(old)
    assert "step=reading rows=0/" in caplog.text
    assert "converted the data file" in caplog.text
    assert (is_old(old), old.stat().st_ino) == (False, inode)
    assert dump(load(old)) == expected


def test_a_kill_leaves_the_old_file_and_the_next_start_tidies_up(old, expected):
    before = old.read_bytes()
    killed = subprocess.run([sys.executable, "-c", KILL_WHILE_CONVERTING, old], cwd=PROGRAM.parent)
    assert killed.returncode == -signal.SIGKILL
    assert old.read_bytes() == before
    assert dump(load(old)) == expected
    assert read_folder(old.parent).keys() == {"data", "data-lock"}


def test_without_space_to_convert_the_node_refuses_to_start(old, expected):
    """If it started, it could save nothing, whereas the old version still can."""
    before = old.read_bytes()
    with full_disk(len(before)), pytest.raises(DataFileError, match="free space"):
        load(old)
    assert read_folder(old.parent) == {"data": before, "data-lock": b""}
    assert dump(load(old)) == expected


def test_a_program_that_keeps_reading_the_file_does_not_hang_the_conversion(old, monkeypatch):
    monkeypatch.setattr("counter.disk.database.BUSY_TIMEOUT_S", 0)
    with contextlib.closing(sqlite3.connect(old)) as reader:
        reader.executescript("BEGIN; SELECT * FROM rows")
        with pytest.raises(DataFileError, match="locked"):
            load(old)
    assert is_old(old)


def test_a_file_of_4_0_is_converted_despite_its_write_ahead_log(old, expected):
    with database.connect(str(old)) as db:
        db.execute("PRAGMA journal_mode = WAL")
    load(old)
    assert not is_old(old)
    assert dump(load(old)) == expected


def test_a_backup_of_an_old_file_stays_readable_by_the_old_version(old, expected, tmp_path):
    back_up(str(old), str(tmp_path / "backup"))
    assert is_old(old) and is_old(tmp_path / "backup")
    assert dump(load(tmp_path / "backup")) == expected
