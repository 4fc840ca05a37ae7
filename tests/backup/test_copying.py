"""A backup is a complete copy of a data file, or else it does not exist."""

import errno
import os
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor, wait
from unittest.mock import Mock

import pytest

from counter.backup.copying import back_up
from counter.commands import EXIT_MAY_LACK_WRITES
from counter.disk import database
from counter.errors import DataFileError
from tests.disk.files import (
    collect_garbage,
    dump,
    fill,
    full_disk,
    load,
    make_store,
    open_file,
    read_folder,
    save,
    save_and_confirm,
)
from tests.helpers import PROGRAM, add, count, delete, new_store, sync


@pytest.fixture
def path(tmp_path):
    """Where a test's data file goes."""
    return tmp_path / "data"


@pytest.fixture
def copy(tmp_path):
    """Where a test's backup goes."""
    return tmp_path / "copy"


def assert_fails_and_changes_nothing(path, destination, message):
    before = read_folder(path.parent)
    with pytest.raises(DataFileError, match=message):
        back_up(str(path), str(destination))
    assert read_folder(path.parent) == before


def test_command_writes_one_private_file_with_everything(path, copy):
    store = make_store()
    save(path, store)
    before = read_folder(path.parent)
    command = [sys.executable, PROGRAM, "backup", copy, "--data", path]
    assert subprocess.run(command).returncode == EXIT_MAY_LACK_WRITES  # No node is running.
    assert read_folder(path.parent).keys() == {*before, "copy"}
    assert copy.stat().st_mode & 0o777 == 0o600
    assert dump(load(copy)) == dump(store)


def test_backup_leaves_a_rotated_backup_alone(path, copy):
    save(path, make_store())
    rotated = copy.with_name(f"copy.{os.getpid()}")  # In a container, this is copy.1.
    rotated.write_text("precious")
    back_up(str(path), str(copy))
    assert rotated.read_text() == "precious"


def test_backup_does_not_replace_a_file_that_appears_meanwhile(path, copy, monkeypatch):
    save(path, make_store())
    monkeypatch.setattr("counter.disk.verifying.verify", lambda *_: copy.write_text("precious"))
    with pytest.raises(DataFileError, match="exists"):
        back_up(str(path), str(copy))
    assert copy.read_text() == "precious"


def test_backup_needs_no_hard_links(path, copy, monkeypatch):
    def refuse(*_paths):
        raise PermissionError

    store = make_store()
    save(path, store)
    monkeypatch.setattr(os, "link", refuse)
    back_up(str(path), str(copy))
    assert dump(load(copy)) == dump(store)


def test_backup_of_a_node_that_is_writing_has_only_whole_batches(path, tmp_path, start_process):
    client = start_process("--data", path).client

    def write(times):
        for _ in range(times):
            response = client.post("/increments?durable=true&timeout=60", json={"a": 1, "z": 1})
            assert response.json()["durable"]

    write(1)
    with ThreadPoolExecutor() as pool:
        writing = pool.submit(write, 100)
        for number in range(20):
            back_up(str(path), str(tmp_path / f"copy-{number}"))
            restored = load(tmp_path / f"copy-{number}")
            assert count(restored, "a") == count(restored, "z") > 0
        writing.result()


def test_node_can_save_while_a_backup_is_checked_and_written(path, copy, monkeypatch):
    store, file = open_file(path)
    assert save_and_confirm(file, add(store, "visits"))

    def save_during_a_read(db):
        db.executescript("BEGIN; SELECT * FROM rows")
        assert save_and_confirm(file, add(store, "visits"))
        db.rollback()

    with monkeypatch.context() as patch:
        patch.setattr("counter.disk.verifying.read_meta", save_during_a_read)
        back_up(str(path), str(copy))
    file.close()
    assert (count(load(copy), "visits"), count(load(path), "visits")) == (1, 2)


def test_backup_waits_longer_for_a_node_than_a_node_waits_for_it(path, copy, monkeypatch):
    store = new_store()
    add(store, "visits")
    save(path, store)
    monkeypatch.setattr(database, "BUSY_TIMEOUT_S", 0)
    with database.connect(str(path)) as db, ThreadPoolExecutor() as pool:
        db.execute("BEGIN EXCLUSIVE")
        backup = pool.submit(back_up, str(path), str(copy))
        wait([backup], timeout=0.5)
        db.rollback()
        backup.result()
    assert count(load(copy), "visits") == 1


def test_backup_can_be_copied_over_the_file_of_a_killed_node(path, copy, start_process):
    node = start_process("--data", path)
    assert node.client.post("/increment?durable=true&timeout=60").json()["durable"]
    back_up(str(path), str(copy))
    assert node.client.post("/reset?durable=true&timeout=60").json()["durable"]
    node.kill()
    shutil.copy(copy, path)
    assert count(load(path), "default") == 1


def test_backup_that_is_restored_on_two_nodes_counts_once(path, tmp_path):
    store = make_store()
    save(path, store)
    add(store, "counter-0")
    for name in ("one", "two"):
        back_up(str(path), str(tmp_path / name))
        sync(load(tmp_path / name), store)
    assert count(store, "counter-0") == 2


def test_new_backup_lacks_a_deleted_name_even_before_a_vacuum(path, copy, monkeypatch):
    monkeypatch.setattr("counter.disk.datafile.DataFile._vacuum_if_needed", lambda *_: None)
    store, file = open_file(path)
    assert save_and_confirm(file, add(store, "secret"))
    delete(store, "secret")
    collect_garbage(store)
    assert save_and_confirm(file, add(store, "kept"))
    back_up(str(path), str(copy))
    file.close()
    assert b"kept" in copy.read_bytes()
    assert b"secret" not in copy.read_bytes()


def test_missing_or_empty_file_gives_no_backup(path, copy):
    assert_fails_and_changes_nothing(path, copy, "check the path")
    path.touch()
    assert_fails_and_changes_nothing(path, copy, "not a data file")


def test_damaged_file_gives_no_backup(path, copy):
    save(path, make_store())
    path.write_bytes(path.read_bytes().replace(b"[50]", b"[51]"))
    assert_fails_and_changes_nothing(path, copy, "data is damaged")


def test_backup_overwrites_nothing(path, copy):
    save(path, make_store())
    copy.write_text("precious")
    assert_fails_and_changes_nothing(path, copy, "exists")
    assert_fails_and_changes_nothing(path, path, "exists")


def test_backup_that_does_not_fit_leaves_no_file(path, copy):
    store = new_store()
    fill(store, "views/page-%d@1d", 2000)
    save(path, store)
    with full_disk(path.stat().st_size // 2):
        assert_fails_and_changes_nothing(path, copy, "copy .* free space")


def test_the_folder_is_flushed_once_the_backup_has_its_name(path, copy, monkeypatch):
    def record_flush(descriptor):
        is_folder = os.path.samestat(os.fstat(descriptor), copy.parent.stat())
        flushes.append(("folder" if is_folder else "file", copy.exists()))

    flushes = []
    save(path, make_store())
    monkeypatch.setattr(os, "fsync", record_flush)
    back_up(str(path), str(copy))
    assert flushes == [("file", False), ("folder", True)]


def test_backup_fails_if_the_disk_cannot_flush_its_folder(path, copy, monkeypatch):
    save(path, make_store())
    monkeypatch.setattr(os, "fsync", Mock(side_effect=[None, OSError(errno.EIO, "faulty disk")]))
    with pytest.raises(DataFileError, match="faulty disk"):
        back_up(str(path), str(copy))
