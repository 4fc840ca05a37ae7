"""What a node has saved can be loaded: after a crash, from a copy, and from a full disk.

A damaged file, or the file of another cluster, is refused.
"""

import contextlib
import os
import random
import resource
import shutil
import sqlite3
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from counter.crdt.store import CounterStore
from counter.runtime.config import Config
from counter.runtime.waiters import Waiters
from counter.storage.datafile import DataFile, DataFileError, lock_file
from counter.storage.writer import DataWriter
from tests.helpers import DEADLINE_S, NOW, list_values, load, save, wait_until

ROOT = Path(__file__).parents[2]

# Counts until it is killed, and prints every value that it has saved.
COUNT_FOREVER = """
import sys
sys.path.append("tests")
from tests.storage.test_storage import NOW, open_store
counter, store = open_store(sys.argv[1])
store.start()
while True:
    counted = counter.increment("visits", 1, NOW)
    if store.wait_until_saved(counted.dot, 5):
        print(counted.values["visits"], flush=True)
"""


def open_store(path, cluster="test"):
    """Return a counter with the changes in a file, and the store that saves its changes."""
    counter = CounterStore()
    store = DataWriter(Config(data=str(path), cluster=cluster), counter, Waiters())
    return counter, store


def start_store(path):
    """Return a counter that has counted once, and the running store that has saved this."""
    counter, store = open_store(path)
    store.start()
    dot = counter.increment("visits", 1, NOW).dot
    assert store.wait_until_saved(dot, DEADLINE_S)
    return counter, store


def make_counter():
    """Return a counter with changes of every kind."""
    counter = CounterStore()
    other = CounterStore()
    for number in range(50):
        counter.increment(f"counter-{number}", number + 1, NOW)
    counter.increment("visits@1h", 3, NOW)
    counter.increment_many({"a": 1, "b": 2}, NOW, "key")
    other.increment_many({"a": 1, "b": 2}, NOW + 1, "key")  # counted twice, so cancelled
    for change in other.changes_since({}):
        counter.merge(change)
    counter.reset("counter-1", 7, NOW)
    assert list_values(counter)["a"] == 1
    return counter


def test_every_kind_of_change_can_be_loaded(tmp_path):
    counter = make_counter()
    save(tmp_path / "data", counter)
    loaded = load(tmp_path / "data")
    assert list_values(loaded) == list_values(counter)
    assert loaded.contents() == counter.contents()
    repeated = loaded.increment_many({"a": 1, "b": 2}, NOW, "key")
    assert repeated.is_replay


def test_an_empty_file_becomes_private(tmp_path):
    (tmp_path / "data").touch(mode=0o644)
    save(tmp_path / "data", make_counter())
    assert (tmp_path / "data").stat().st_mode & 0o777 == 0o600


def test_forgotten_windows_and_keys_are_deleted(tmp_path):
    save(tmp_path / "data", make_counter())
    with contextlib.closing(DataFile(str(tmp_path / "data"), "test")) as file:
        file.forget(windows_until=NOW + 10**6, keys_before=NOW + 10**6)
    loaded = load(tmp_path / "data")
    assert "visits@1h" not in list_values(loaded)
    assert not loaded.increment_many({"a": 1, "b": 2}, NOW, "key").is_replay
    assert list_values(loaded)["counter-5"] == 6


def test_a_key_stays_in_the_file_although_the_time_went_back(tmp_path):
    counter = make_counter()
    counter.increment("a", 1, NOW - 5, "late")
    save(tmp_path / "data", counter)
    with contextlib.closing(DataFile(str(tmp_path / "data"), "test")) as file:
        file.forget(*counter.forgotten())
    assert load(tmp_path / "data").increment("a", 1, NOW, "late").is_replay


def test_a_file_can_be_read_while_it_is_written_and_after_a_kill(tmp_path):
    """All queries of a reader must see the file at the same moment."""
    command = [sys.executable, "-B", "-c", COUNT_FOREVER, str(tmp_path / "data")]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as process:
        saved = [process.stdout.readline()]
        for _ in range(50):
            assert list_values(load(tmp_path / "data"))["visits"] > 0
        process.kill()
        saved += process.stdout
    assert list_values(load(tmp_path / "data"))["visits"] >= int(saved[-1])


def test_a_kill_during_the_creation_of_a_file_does_no_harm(tmp_path):
    with contextlib.closing(sqlite3.connect(tmp_path / "data", isolation_level=None)) as db:
        db.execute("PRAGMA cache_size = 1")  # so it writes before the end of a transaction
        db.execute("BEGIN")
        db.execute("CREATE TABLE item(value TEXT)")
        db.executemany("INSERT INTO item VALUES (?)", [["x" * 4000]] * 100)
        shutil.copy(tmp_path / "data", tmp_path / "killed")
        shutil.copy(tmp_path / "data-journal", tmp_path / "killed-journal")
    assert os.path.getsize(tmp_path / "killed") > 0
    assert list_values(load(tmp_path / "killed")) == {}


def test_the_file_of_another_cluster_is_refused(tmp_path):
    save(tmp_path / "data", make_counter())
    with pytest.raises(DataFileError, match="is of the cluster 'test', not 'other'"):
        load(tmp_path / "data", cluster="other")


@pytest.mark.parametrize("content", [b"visits,1\n", b"\0" * 9000])
def test_other_files_are_refused_and_stay_as_they_are(tmp_path, content):
    path = tmp_path / "data"
    path.write_bytes(content)
    with pytest.raises(DataFileError):
        load(path)
    assert path.read_bytes() == content


@pytest.mark.parametrize("times", [50, pytest.param(500, marks=pytest.mark.heavy)])
def test_a_damaged_file_is_refused_or_loaded_without_a_mistake(tmp_path, times):
    counter = make_counter()
    path = tmp_path / "data"
    save(path, counter)
    content = path.read_bytes()
    rng = random.Random(1)
    refused = 0
    for _ in range(times):
        damaged = bytearray(content)
        damaged[rng.randrange(len(content))] ^= 1 << rng.randrange(8)
        path.write_bytes(damaged)
        try:
            loaded = load(path)
        except DataFileError:
            refused += 1
        else:
            assert list_values(loaded) == list_values(counter)
        for name in ("data-wal", "data-shm"):
            (tmp_path / name).unlink(missing_ok=True)
    assert refused > times / 10


@contextlib.contextmanager
def full_disk(size):
    """Let no file of this process grow beyond a size in bytes."""
    _, hard_limit = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size, hard_limit))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (hard_limit, hard_limit))


def test_a_node_continues_while_the_disk_is_full(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr("counter.storage.writer.RETRY_S", 0.1)
    counter, store = start_store(tmp_path / "data")
    fail = Mock(wraps=store._fail)
    monkeypatch.setattr(store, "_fail", fail)
    with full_disk(os.path.getsize(tmp_path / "data-wal")):
        dot = counter.increment("visits", 1, NOW).dot
        assert not store.wait_until_saved(dot, DEADLINE_S)
        assert not store.status().ok
        assert store.status().lag_increments > 0
        wait_until(lambda: fail.call_count > 2)
        assert counter.increment("visits", 1, NOW).values == {"visits": 3}
    wait_until(lambda: store.status().ok)
    assert store.stop(DEADLINE_S)
    assert list_values(load(tmp_path / "data")) == {"visits": 3}
    assert len([record for record in caplog.records if record.levelname == "ERROR"]) == 1


def test_a_file_that_was_deleted_is_written_and_locked_again(tmp_path, monkeypatch):
    monkeypatch.setattr("counter.storage.writer.RETRY_S", 0.1)
    counter, store = start_store(tmp_path / "data")
    for name in ("data", "data-wal", "data-shm", "data-lock"):
        (tmp_path / name).unlink()
    counter.increment("visits", 1, NOW)
    wait_until(lambda: (tmp_path / "data").exists() and store.status().ok)
    with pytest.raises(DataFileError, match="in use"):
        lock_file(str(tmp_path / "data"))
    assert store.stop(DEADLINE_S)
    assert list_values(load(tmp_path / "data")) == {"visits": 2}


def test_a_file_knows_its_previous_node_but_a_copy_does_not(tmp_path):
    """The node of the original may still run, so no other node may say that it has left."""

    def replace_node(name, id):
        with contextlib.closing(DataFile(str(tmp_path / name), "test")) as file:
            return file.replace_node(id)

    assert replace_node("original", "1") == ""
    assert replace_node("original", "2") == "1"
    shutil.copy(tmp_path / "original", tmp_path / "copy")
    assert replace_node("copy", "3") == ""
    assert replace_node("copy", "4") == "3"


def test_a_store_stops_at_once_after_its_node_has_discarded_its_history(tmp_path):
    """The file has more than the memory then."""
    counter, store = start_store(tmp_path / "data")
    assert counter.renew_if_cloned({counter.replica: 99})
    assert store.stop(DEADLINE_S)
