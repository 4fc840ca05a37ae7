"""A file that the disk fails to look up is never taken for a missing one."""

import errno
import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from counter.backup import scratch
from tests.disk.files import read_folder

pytestmark = pytest.mark.usefixtures("stopped")


@pytest.fixture
def fail_lookups(monkeypatch):
    """A function that makes stat() fail for the absolute paths that end with a given name."""
    real_stat = os.stat

    def fail(name):
        def stat(path, **options):
            if str(path).endswith(f"/{name}"):
                raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))
            return real_stat(path, **options)

        monkeypatch.setattr(os, "stat", stat)

    return fail


@pytest.mark.parametrize("name", ["a.db", "a.db-journal", "a.db-wal", "backup.db-lock"])
def test_a_restore_fails_and_changes_nothing(run, fail_lookups, name):
    before = read_folder(Path())
    fail_lookups(name)
    result = run("restore backup.db --data a.db")
    assert result.status == 1
    assert "Input/output error" in result.stderr
    assert read_folder(Path()) == before


def test_a_backup_does_not_claim_that_no_node_is_running(run, running, fail_lookups):
    fail_lookups("a.db-lock")
    result = run("backup new.db --data a.db")
    assert result.status == 1
    assert "Input/output error" in result.stderr


def test_a_backup_does_not_replace_an_earlier_one(run, fail_lookups, monkeypatch, tmp_path):
    earlier = Path("backup.db").read_bytes()
    fail_lookups("backup.db")
    monkeypatch.setattr(os.path, "lexists", Mock(return_value=False))  # It hides the error.
    assert run(f"backup {tmp_path}/backup.db --data a.db").status == 1
    assert Path("backup.db").read_bytes() == earlier


def test_a_copy_that_is_in_use_stays(fail_lookups):
    with scratch.new_file(Path()) as copy:
        fail_lookups(f"{copy.name}-lock")
        scratch.remove_abandoned(beside=["a.db"])
        assert copy.exists()
