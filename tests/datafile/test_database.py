"""Data files survive crashes, copying and full disks, and damaged ones are rejected."""

import contextlib
import os
import random
import resource
import shutil
import sqlite3
import subprocess
import sys
import uuid
from pathlib import Path
from unittest.mock import Mock

import pytest

from counter.config import Config
from counter.crdt.containers import Interval
from counter.crdt.identifiers import Key
from counter.datafile.database import DataFile, DataFileError, lock_data_file
from counter.datafile.writer import DataWriter
from counter.store import CounterStore
from counter.threads.waiters import Waiters
from tests.helpers import (
    DEADLINE_S,
    HOUR,
    KEY,
    NOW,
    dump,
    list_values,
    load,
    save,
    send_changes,
    wait_until,
)

ROOT = Path(__file__).parents[2]
AFTER_EXPIRY = NOW + 7 * 86_400  # Windows and keys that date from NOW have expired a week later.

# A program that increments a counter until it is killed, and prints each value once it is saved.
COUNT_FOREVER = """
import sys
from tests.datafile.test_database import DEADLINE_S, NOW, open_writer
store, writer = open_writer(sys.argv[1])
writer.start()
while True:
    result = store.increment("visits", 1, NOW)
    if writer.wait_until_saved(result.id, DEADLINE_S):
        print(result.values["visits"], flush=True)
"""


def open_writer(path, cluster="test"):
    """Return a store loaded from a file, and its writer."""
    config = Config(data=str(path), cluster=cluster)
    store = CounterStore(config)
    writer = DataWriter(config, store, Waiters())
    return store, writer


def start_writer(path):
    """Return a store with one saved increment, and its running writer."""
    store, writer = open_writer(path)
    writer.start()
    increment_id = store.increment("visits", 1, NOW).id
    assert writer.wait_until_saved(increment_id, DEADLINE_S)
    return store, writer


def make_store():
    """Return a store with changes of every kind."""
    store = CounterStore()
    other = CounterStore()
    for number in range(50):
        store.increment(f"counter-{number}", number + 1, NOW)
    store.increment("visits@1h", 3, NOW)
    store.increment_many({"a": 1, "b": 2}, NOW, KEY)
    # A second node counts the same request, so merging creates a cancellation.
    other.increment_many({"a": 1, "b": 2}, NOW + 1, KEY)
    for change in dump(other):
        store.merge(change)
    store.resets.reset("counter-1", 7, NOW)
    assert list_values(store)["a"] == 1
    return store


def test_every_kind_of_change_can_be_loaded(tmp_path):
    store = make_store()
    save(tmp_path / "data", store)
    loaded = load(tmp_path / "data")
    assert list_values(loaded) == list_values(store)
    assert loaded.vector() == store.vector()
    repeated = loaded.increment_many({"a": 1, "b": 2}, NOW, KEY)
    assert repeated.is_replay


def test_empty_file_becomes_private(tmp_path):
    (tmp_path / "data").touch()
    (tmp_path / "data").chmod(0o644)  # Unlike touch(mode=...), chmod() ignores the umask.
    save(tmp_path / "data", make_store())
    assert (tmp_path / "data").stat().st_mode & 0o777 == 0o600


def test_file_that_version_2_1_upgraded_in_place_loads_with_the_same_counts(tmp_path):
    with contextlib.closing(sqlite3.connect(tmp_path / "data")) as db:
        db.executescript(Path(__file__).with_name("upgraded.sql").read_text(encoding="utf-8"))
    store, writer = start_writer(tmp_path / "data")
    assert store.increment_many({"ü": 1, "w@1h": 2}, NOW, KEY).is_replay
    assert writer.stop(DEADLINE_S)
    assert list_values(load(tmp_path / "data")) == {
        "quota": 11,
        "ü": 1,
        "visits": 1,
        "w@1h": 2,
    }


def test_file_is_read_in_bounded_pages(tmp_path):
    store = CounterStore()
    for number in range(2500):
        store.increment(f"c{number % 700}", 1, NOW, Key(f"key-{number}", HOUR))
    save(tmp_path / "data", store)
    with contextlib.closing(DataFile(str(tmp_path / "data"), "test")) as file:
        assert max(len(page.records) for page in file.changes()) <= 1000
    assert dump(load(tmp_path / "data")) == dump(store)


def stop_and_compare(path, store, writer):
    """Stop the writer, assert that the file holds exactly what `store` does, and load the file."""
    assert writer.stop(DEADLINE_S)
    with contextlib.closing(DataFile(str(path), "test")) as file:
        assert list(file.changes()) == dump(store)
    return load(path)


def test_expired_windows_keys_and_cancellations_are_deleted_from_the_file(tmp_path):
    store, writer = start_writer(tmp_path / "data")
    peer = CounterStore()
    for node in (store, peer):  # Counting one request on both nodes creates a cancellation.
        node.increment("old@1s", 1, NOW, KEY)
    send_changes(peer, store)
    assert writer.wait_until_saved(store.increment("visits", 1, NOW).id, DEADLINE_S)

    store.expiry.run(Interval(until=AFTER_EXPIRY), store.vector())
    loaded = stop_and_compare(tmp_path / "data", store, writer)
    assert list_values(loaded) == {"visits": 2}
    assert loaded.sizes()["idempotency_keys"] == loaded.sizes()["cancellations"] == 0


def test_window_that_is_incremented_again_after_it_expired_stays_in_the_file(tmp_path):
    """An expired window can be incremented again if the clock is set back."""
    store, writer = start_writer(tmp_path / "data")
    peer = CounterStore()
    for node in (store, peer):  # The window's cancellation must not apply to its new value.
        node.increment("revived@1s", 1, NOW, Key("duplicate", HOUR))
    send_changes(peer, store)
    assert writer.wait_until_saved(store.increment("visits", 1, NOW).id, DEADLINE_S)

    store.expiry.run(Interval(until=AFTER_EXPIRY), store.vector())
    store.increment("revived@1s", 5, NOW, Key("new-key", HOUR))
    loaded = stop_and_compare(tmp_path / "data", store, writer)
    assert list_values(loaded) == {"revived@1s": 5, "visits": 2}


def test_file_keeps_only_the_latest_request_of_an_unexpired_session(tmp_path):
    store, writer = start_writer(tmp_path / "data")
    idle_session = f"{uuid.uuid4().hex}/{store.ownership.replica}"
    active_session = f"{uuid.uuid4().hex}/{store.ownership.replica}"
    latest_key = Key(active_session, HOUR, number=2)
    for key, now in (
        (Key(idle_session, HOUR, number=1), NOW),
        (Key(active_session, HOUR, number=1), AFTER_EXPIRY),
        (latest_key, AFTER_EXPIRY),
    ):
        increment_id = store.increment("orders", 1, now, key).id
        assert writer.wait_until_saved(increment_id, DEADLINE_S)

    store.expiry.run(Interval(until=AFTER_EXPIRY), store.vector())
    loaded = stop_and_compare(tmp_path / "data", store, writer)
    assert loaded.sizes()["idempotency_keys"] == 1
    assert loaded.increment("orders", 1, AFTER_EXPIRY, latest_key).is_replay
    assert list_values(loaded) == {"orders": 3, "visits": 1}


def test_file_can_be_read_while_it_is_written_and_after_a_kill(tmp_path):
    """Loading takes several queries, which must all see the same commit."""
    command = [sys.executable, "-B", "-c", COUNT_FOREVER, str(tmp_path / "data")]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as process:
        saved_values = [process.stdout.readline()]
        for _ in range(50):
            assert list_values(load(tmp_path / "data"))["visits"] > 0
        process.kill()
        saved_values += process.stdout
    assert list_values(load(tmp_path / "data"))["visits"] >= int(saved_values[-1])


def test_kill_during_file_creation_is_harmless(tmp_path):
    """Files that are copied in the middle of a transaction look as they would after a kill."""
    with contextlib.closing(sqlite3.connect(tmp_path / "data", isolation_level=None)) as db:
        db.execute("PRAGMA cache_size = 1")  # forces writes before the commit
        db.execute("BEGIN")
        db.execute("CREATE TABLE item(value TEXT)")
        db.executemany("INSERT INTO item VALUES (?)", [["x" * 4000]] * 100)
        shutil.copy(tmp_path / "data", tmp_path / "killed")
        shutil.copy(tmp_path / "data-journal", tmp_path / "killed-journal")
    assert os.path.getsize(tmp_path / "killed") > 0
    assert list_values(load(tmp_path / "killed")) == {}


def test_file_of_another_cluster_is_rejected(tmp_path):
    save(tmp_path / "data", make_store())
    with pytest.raises(DataFileError, match="belongs to cluster 'test', not 'other'"):
        load(tmp_path / "data", cluster="other")


@pytest.mark.parametrize("content", [b"visits,1\n", b"\0" * 9000])
def test_other_files_are_rejected_and_left_untouched(tmp_path, content):
    path = tmp_path / "data"
    path.write_bytes(content)
    with pytest.raises(DataFileError):
        load(path)
    assert path.read_bytes() == content


@pytest.mark.parametrize("trials", [50, pytest.param(500, marks=pytest.mark.heavy)])
def test_damaged_file_is_rejected_or_loaded_correctly(tmp_path, trials):
    store = make_store()
    path = tmp_path / "data"
    save(path, store)
    content = path.read_bytes()
    rng = random.Random(1)
    rejected = 0
    for _ in range(trials):
        damaged = bytearray(content)
        damaged[rng.randrange(len(content))] ^= 1 << rng.randrange(8)  # Flip one bit.
        path.write_bytes(damaged)
        try:
            loaded = load(path)
        except DataFileError:
            rejected += 1
        else:
            assert list_values(loaded) == list_values(store)
        for name in ("data-wal", "data-shm"):
            (tmp_path / name).unlink(missing_ok=True)
    assert rejected > trials / 10


@contextlib.contextmanager
def full_disk(max_file_bytes):
    """Simulate a full disk by limiting the size of the files that this process writes."""
    soft_limit, hard_limit = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (max_file_bytes, hard_limit))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft_limit, hard_limit))


def test_node_continues_while_the_disk_is_full(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr("counter.datafile.writer.RETRY_S", 0.1)
    store, writer = start_writer(tmp_path / "data")
    fail = Mock(wraps=writer._fail)
    monkeypatch.setattr(writer, "_fail", fail)
    with full_disk(os.path.getsize(tmp_path / "data-wal")):
        increment_id = store.increment("visits", 1, NOW).id
        assert not writer.wait_until_saved(increment_id, DEADLINE_S)
        assert not writer.status().ok
        assert writer.status().lag_increments > 0
        wait_until(lambda: fail.call_count > 2)
        assert store.increment("visits", 1, NOW).values == {"visits": 3}
    wait_until(lambda: writer.status().ok)
    assert writer.stop(DEADLINE_S)
    assert list_values(load(tmp_path / "data")) == {"visits": 3}
    assert len([record for record in caplog.records if record.levelname == "ERROR"]) == 1


@pytest.mark.parametrize("was_killed", [False, True])
def test_node_starts_with_its_counts_on_a_full_disk(tmp_path, monkeypatch, was_killed):
    monkeypatch.setattr("counter.datafile.writer.RETRY_S", 0.1)
    _, writer = start_writer(tmp_path / "old")
    if was_killed:  # which leaves the increment in the write-ahead log
        shutil.copy(tmp_path / "old-wal", tmp_path / "data-wal")
        shutil.copy(tmp_path / "old", tmp_path / "data")
    assert writer.stop(DEADLINE_S)
    if not was_killed:
        shutil.copy(tmp_path / "old", tmp_path / "data")

    with full_disk(0):
        store, writer = open_writer(tmp_path / "data")
        assert not writer.status().ok
        writer.start()
        result = store.increment("visits", 1, NOW)
        assert result.values == {"visits": 2}
        assert not writer.wait_until_saved(result.id, DEADLINE_S)
    wait_until(lambda: writer.status().ok)
    assert writer.stop(DEADLINE_S)
    assert list_values(load(tmp_path / "data")) == {"visits": 2}


def test_a_file_that_cannot_be_created_on_a_full_disk_is_not_called_damaged(tmp_path):
    with full_disk(0), pytest.raises(DataFileError, match="check the free space"):
        open_writer(tmp_path / "data")


def test_waiting_for_a_lock_does_not_lengthen_the_backoff(tmp_path, monkeypatch):
    """If the wait counted as the cost of an attempt, the next one would follow after minutes."""
    monkeypatch.setattr("counter.datafile.database.LOCK_TIMEOUT_S", 0.5)
    monkeypatch.setattr("counter.datafile.writer.RETRY_S", 0.1)
    monkeypatch.setattr("counter.datafile.writer.RETRY_COST_FACTOR", 300)
    store, writer = start_writer(tmp_path / "data")
    with contextlib.closing(sqlite3.connect(tmp_path / "data")) as other_program:
        other_program.execute("BEGIN IMMEDIATE")
        assert not writer.wait_until_saved(store.increment("visits", 1, NOW).id, DEADLINE_S)
    wait_until(lambda: writer.status().ok)
    assert writer.stop(DEADLINE_S)


def test_file_that_was_deleted_is_written_and_locked_again(tmp_path, monkeypatch):
    monkeypatch.setattr("counter.datafile.writer.RETRY_S", 0.1)
    store, writer = start_writer(tmp_path / "data")
    for name in ("data", "data-wal", "data-shm", "data-lock"):
        (tmp_path / name).unlink()
    store.increment("visits", 1, NOW)
    wait_until(lambda: (tmp_path / "data").exists() and writer.status().ok)
    with pytest.raises(DataFileError, match="in use"):
        lock_data_file(str(tmp_path / "data"))
    assert writer.stop(DEADLINE_S)
    assert list_values(load(tmp_path / "data")) == {"visits": 2}


def run_writer_once(path, address):
    """Save a node's address as the only member, and return the addresses that were loaded."""
    _, writer = start_writer(path)
    writer.set_metadata({"members": [{"id": "aaaaaaaa-0000-8000", "address": address}]})
    assert writer.stop(DEADLINE_S)
    return [member.address for member in writer.loaded_members]


def test_members_survive_a_restart(tmp_path):
    assert run_writer_once(tmp_path / "data", "first:1") == []
    assert run_writer_once(tmp_path / "data", "second:1") == ["first:1"]


def test_members_of_a_copied_file_are_ignored_only_on_its_first_run(tmp_path):
    run_writer_once(tmp_path / "original", "original:1")
    shutil.copy(tmp_path / "original", tmp_path / "copy")
    assert run_writer_once(tmp_path / "copy", "first:1") == []
    assert run_writer_once(tmp_path / "copy", "second:1") == ["first:1"]


def test_damaged_metadata_is_rejected(tmp_path):
    """The `node` column holds the JSON array [metadata, checksum]."""
    damaged_json = "X{},0]"  # The opening bracket has been overwritten.
    save(tmp_path / "data", make_store())
    with contextlib.closing(sqlite3.connect(tmp_path / "data")) as db:
        db.execute("UPDATE cluster SET node = ?", [damaged_json])
        db.commit()
    with pytest.raises(DataFileError, match="damaged"):
        open_writer(tmp_path / "data")


@pytest.mark.parametrize(
    ("statement", "message"),
    [
        ("PRAGMA user_version = 99", "has format 99"),
        ("PRAGMA application_id = 1", "not a counter server data file"),
        ("DELETE FROM history WHERE id = 1", "damaged"),
    ],
)
def test_an_unusable_database_is_rejected_with_the_reason(tmp_path, statement, message):
    save(tmp_path / "data", make_store())
    with contextlib.closing(sqlite3.connect(tmp_path / "data")) as db:
        db.executescript(statement)
    with pytest.raises(DataFileError, match=message):
        load(tmp_path / "data")


def test_a_symbolic_link_does_not_bypass_the_lock(tmp_path):
    (tmp_path / "link").symlink_to(tmp_path / "data")
    with lock_data_file(str(tmp_path / "data")), pytest.raises(DataFileError, match="in use"):
        lock_data_file(str(tmp_path / "link")).close()


def test_nothing_is_reported_as_durable_in_a_deleted_write_ahead_log(tmp_path):
    store, writer = start_writer(tmp_path / "data")
    (tmp_path / "data-wal").unlink()
    was_saved = writer.wait_until_saved(store.increment("visits", 1, NOW).id, DEADLINE_S)
    assert not was_saved or (tmp_path / "data-wal").exists()
    assert writer.stop(DEADLINE_S)
    assert list_values(load(tmp_path / "data")) == {"visits": 2}


def test_sqlite_needs_no_temporary_directory(tmp_path):
    """A container with a read-only root has none."""
    in_memory = 2
    with contextlib.closing(DataFile(str(tmp_path / "data"), "test")) as file:
        assert file._fetch_value("PRAGMA temp_store") == in_memory
