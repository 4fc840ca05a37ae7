"""Fixtures for the commands backup, restore and export, which run in the test's own folder."""

import signal
from typing import NamedTuple
from unittest.mock import Mock

import pytest

from counter import commands
from counter.backup.copying import back_up
from tests.disk.files import open_file, save
from tests.helpers import add, new_store


class Result(NamedTuple):
    status: int
    stdout: str
    stderr: str


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def run(monkeypatch, capfd, caplog):
    """A function that runs a command line in this process. Its `stderr` includes the log."""
    monkeypatch.setattr(commands.logs, "configure", Mock())
    monkeypatch.setattr(commands, "tune_interpreter", Mock())
    monkeypatch.setattr(signal, "signal", Mock())

    def run(line):
        capfd.readouterr()
        caplog.clear()
        status = commands.run(line.split(), serve=Mock())
        stdout, stderr = capfd.readouterr()
        return Result(status, stdout, stderr + caplog.text)

    return run


@pytest.fixture
def stopped():
    """backup.db has 42 orders. a.db has 43, and its node has stopped."""
    store = new_store()
    add(store, "orders", 42)
    save("a.db", store)
    back_up("a.db", "backup.db")
    add(store, "orders")
    save("a.db", store)


@pytest.fixture
def running(stopped):
    """The same files, but a node is using a.db."""
    _store, file = open_file("a.db")
    yield
    file.close()
