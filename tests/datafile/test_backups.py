"""The `backup` and `restore` commands."""

import pytest

from counter.crdt.changes import MAX_AMOUNT
from counter.crdt.identifiers import Key
from counter.datafile.backups import run_transfer
from counter.datafile.database import DataFileError
from counter.store import CounterStore
from tests.helpers import NOW, list_values, load, save, send_changes

TRAILER = '{"end": true, "changes": 1}\n'
VALUES = {"a": 5, "blog/ü": 2, "large": 2 * MAX_AMOUNT, "w@1h": 3}


@pytest.fixture
def backup(tmp_path, capsys):
    """The path of a backup that contains VALUES and a tombstone."""
    store = CounterStore()
    store.increment_many({"a": 1, "blog/ü": 2, "deleted": 1, "w@1h": 3}, NOW)
    # The key expires between these increments, so a restore must not treat them as duplicates.
    for now in (NOW, NOW + 2):
        store.increment("large", MAX_AMOUNT, now, Key("key", ttl_s=1))
    store.resets.reset("a", 5, NOW)
    store.resets.reset("deleted", 0, NOW)
    save(tmp_path / "original", store)
    run_transfer("backup", [f"--data={tmp_path / 'original'}"])
    (tmp_path / "backup").write_text(capsys.readouterr().out)
    return tmp_path / "backup"


def restore(data_path, *arguments, cluster="test"):
    run_transfer("restore", [f"--data={data_path}", f"--cluster={cluster}", *map(str, arguments)])


def test_restore_merges_and_is_idempotent(backup, tmp_path):
    store = CounterStore()
    store.increment("a", 1, NOW)
    save(tmp_path / "data", store)
    for _ in range(2):
        restore(tmp_path / "data", backup, backup)
        assert list_values(load(tmp_path / "data")) == VALUES | {"a": 6}


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        (TRAILER, "", "truncated"),
        (TRAILER, TRAILER + '{"format": 2}\n', "separate files"),
        ('"changes": 1', '"changes": 2', "missing or extra lines"),
        ('"test"', '"other"', "--cluster"),
        ('"format": 2', '"format": null', "format None"),
        ('{"format"', "name,count", "counter import"),
    ],
)
def test_invalid_backup_creates_no_file(backup, tmp_path, old, new, message):
    invalid = tmp_path / "invalid"
    invalid.write_text(backup.read_text().replace(old, new))
    with pytest.raises(ValueError, match=message):
        restore(tmp_path / "data", backup, invalid)
    assert not (tmp_path / "data").exists()


def test_dry_run_creates_no_file(backup, tmp_path):
    restore(tmp_path / "data", "--dry-run", backup)
    assert not (tmp_path / "data").exists()


def test_values_restored_on_two_nodes_count_once_and_drop_tombstones(backup, tmp_path):
    store = CounterStore()
    for name in ("one", "two"):
        restore(tmp_path / name, "--values", backup, cluster="new")
        send_changes(load(tmp_path / name, "new"), store)
    assert list_values(store) == VALUES
    assert store.sizes()["tombstones"] == 0


def test_values_are_not_added_to_existing_counts(backup, tmp_path):
    with pytest.raises(DataFileError, match="needs a new file"):
        restore(tmp_path / "original", "--values", backup)
