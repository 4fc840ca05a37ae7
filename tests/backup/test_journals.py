"""The commands read a file beside a journal or a write-ahead log, and change neither."""

import contextlib
import os
import shutil
import sqlite3
import struct
from pathlib import Path

import pytest

from counter.backup.read_only import SUPER_JOURNAL_TRAILER
from tests.disk.files import load, read_folder
from tests.helpers import count

COMMANDS = [
    "backup new.db --data source/a.db",
    "export source/a.db",
    "restore --check source/a.db --data b.db",
]


@pytest.fixture
def source(stopped):
    """A folder whose a.db has 43 orders."""
    folder = Path("source")
    folder.mkdir()
    shutil.copy("a.db", folder)
    return folder


def assert_is_read_and_unchanged(run, source):
    before = read_folder(source)
    for line in COMMANDS:
        result = run(line)
        assert result.status in (0, 3), result.stderr
    assert count(load("new.db"), "orders") == 43
    assert read_folder(source) == before
    assert list(Path().glob("counter-scratch-*")) == []


@pytest.mark.parametrize("line", COMMANDS)
@pytest.mark.parametrize("mode", ["DELETE", "WAL"])
def test_a_journal_that_names_another_file_is_refused(run, source, line, mode):
    with contextlib.closing(sqlite3.connect(source / "a.db")) as db:
        db.execute(f"PRAGMA journal_mode = {mode}")
    unrelated = Path("unrelated").absolute()
    unrelated.write_text("precious")
    name = bytes(unrelated)
    pages = (source / "a.db").stat().st_size // 4096
    header = SUPER_JOURNAL_TRAILER + struct.pack(">5I", 0, 0, pages, 512, 4096)
    trailer = bytes(4) + name + struct.pack(">2I", len(name), sum(name)) + SUPER_JOURNAL_TRAILER
    (source / "a.db-journal").write_bytes(header.ljust(512, b"\0") + trailer)

    result = run(line)
    assert unrelated.read_text() == "precious"
    assert result.status == 1
    assert "a.db-journal names another file" in result.stderr


def test_the_journal_of_a_crash_is_rolled_back_in_the_copy(run, source):
    with contextlib.closing(sqlite3.connect("a.db", isolation_level=None)) as db:
        # With so small a cache, SQLite has to write to the file before the commit.
        db.executescript("PRAGMA cache_size = 1; BEGIN; DELETE FROM rows")
        db.execute("INSERT INTO pages VALUES ('', 0, '', 0, zeroblob(1000000))")
        for name in "a.db", "a.db-journal":
            shutil.copy(name, source)
    assert (source / "a.db").stat().st_size > Path("a.db").stat().st_size
    assert_is_read_and_unchanged(run, source)


def test_a_file_in_wal_mode_is_read(run, source):
    with contextlib.closing(sqlite3.connect(source / "a.db")) as db:
        db.execute("PRAGMA journal_mode = WAL")
    assert_is_read_and_unchanged(run, source)


@pytest.fixture
def open_wal_file(stopped):
    """Keep a.db open in WAL mode, with rows that are only in the write-ahead log."""
    with contextlib.closing(sqlite3.connect("a.db", isolation_level=None)) as db:
        rows = db.execute("SELECT * FROM rows").fetchall()
        db.executescript("DELETE FROM rows; PRAGMA journal_mode = WAL")
        db.executemany("INSERT INTO rows VALUES (?, ?, ?)", rows)
        yield


def test_a_write_ahead_log_that_a_program_has_left_is_read(run, source, open_wal_file):
    for name in "a.db", "a.db-wal":
        shutil.copy(name, source)
    assert_is_read_and_unchanged(run, source)


def test_a_file_that_a_program_has_open_in_wal_mode_is_read(run, open_wal_file):
    assert run("backup new.db --data a.db").status == 3
    assert count(load("new.db"), "orders") == 43


@pytest.mark.parametrize("name", ["a?b#c%20.db", "ä.db", "file:a.db", "//FOLDER/b.db"])
def test_a_path_is_not_read_as_a_uri(run, stopped, name):
    path = name.replace("/FOLDER", os.getcwd())
    shutil.copy("a.db", path)
    Path(f"{path}-lock").touch()
    assert run(f"backup new.db --data {path}").status == 3
    assert count(load("new.db"), "orders") == 43
