"""What a node says about its files: those that it loads and saves, and those it cannot use."""

import contextlib
import gzip
import logging
import os
import re
import sqlite3
import time
from pathlib import Path

import pytest

from counter.datafile.database import DataFile
from counter.store import CounterStore
from counter_server import main
from tests.certificates import make_authority, make_certificate, openssl
from tests.helpers import save, wait_until, write_private

BACKUP = b'{"format": 2, "cluster": "counter"}\n{"end": true}\n'
CONTENTS = {
    "binary": bytes(range(256)),
    "compressed": gzip.compress(BACKUP, mtime=0),
    "csv": b"name,start,count\nvisits,,5\n",
    "backup": BACKUP,
    "cut": BACKUP[:-5],
    "empty": b"",
    "latin-1": "# café\n".encode("latin-1"),
    "utf-16": "--port 1\n".encode("utf-16"),
}
PYTHON_MESSAGE = re.compile(r"Errno|codec|Expecting|Unterminated|_ssl|PEM lib")


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """A directory with a file of every kind."""
    folder = tmp_path_factory.mktemp("files")
    for name, content in CONTENTS.items():
        (folder / name).write_bytes(content)
    make_authority(folder)
    make_certificate(folder, "node")
    openssl(folder, "pkey", "-in", "node.key", "-aes128", "-passout", "pass:x", "-out", "locked")
    write_private(folder / "cut.crt", (folder / "node.crt").read_text()[:200])
    for name, statement in {
        "data": "",
        "future": "PRAGMA user_version = 99",
        "members": "UPDATE cluster SET node = '5'",
    }.items():
        save(folder / name, CounterStore(), "counter")
        with contextlib.closing(sqlite3.connect(folder / name)) as db:
            db.executescript(statement)
    with contextlib.closing(DataFile(str(folder / "no-members"), "counter")) as file:
        file.save([], metadata={"members": []})
    for path in folder.iterdir():
        path.chmod(0o600)
    (folder / "directory").mkdir()
    return folder


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--data directory", "is a directory"),
        ("--data missing/data", "mkdir -p"),
        ("--data binary", "binary data"),
        ("--data csv", "counter import"),
        ("--data backup", "counter_server.py restore"),
        ("--data future", "the version that wrote it"),
        ("--data members", "is damaged"),
        ("--data no-members", "is damaged"),
        ("backup --data missing", "does not exist"),
        ("backup --data empty", "is empty"),
        ("backup --data directory", "is a directory"),
        ("restore --data new missing", "does not exist"),
        ("restore --data new directory", "is a directory"),
        ("restore --data new data", "looks like a data file"),
        ("restore --data new compressed", "compressed"),
        ("restore --data new empty", "is empty"),
        ("restore --data new cut", "truncated at line 2"),
        ("restore --data missing/data backup", "mkdir -p"),
        ("--secret-file directory", "is a directory"),
        ("--secret-file empty", "openssl rand"),
        ("--secret-file node.crt", "looks like a certificate"),
        ("--token-file data", "looks like a data file"),
        ("--token-file latin-1", "save it as UTF-8"),
        ("--tls-cert missing --tls-key node.key", "missing does not exist"),
        ("--tls-cert node.key --tls-key node.crt", "node.key looks like a private key"),
        ("--tls-cert node.crt --tls-key ca.key", "ca.key is not the key of node.crt"),
        ("--tls-cert node.crt --tls-key locked", "passphrase"),
        ("--tls-cert cut.crt --tls-key node.key", "damaged"),
        ("--tls-cert node.crt --tls-key node.key --tls-ca empty", "empty is empty"),
        ("@missing", "does not exist"),
        ("@directory", "is a directory"),
        ("@binary", "binary data"),
        ("@utf-16", "UTF-16"),
        ("@latin-1", "save it as UTF-8"),
    ],
)
def test_unusable_file_is_explained_in_one_line(folder, monkeypatch, capsys, arguments, message):
    monkeypatch.chdir(folder)
    monkeypatch.setattr("counter.system.process.exit_on_signals", lambda: None)
    monkeypatch.setattr("counter.cli.commands.run_node", lambda config, build: build(config))
    monkeypatch.setattr(os, "umask", lambda _: None)
    with pytest.raises(SystemExit, match=r"[12]"):
        raise SystemExit(main(arguments.split()))
    (line,) = capsys.readouterr().err.splitlines()
    assert message in line
    assert not PYTHON_MESSAGE.search(line)
    assert all(Path(name).read_bytes() == content for name, content in CONTENTS.items())


def test_log_says_what_was_saved_and_loaded(start_process, start_node, tmp_path, caplog):
    data = str(tmp_path / "data")
    process = start_process("--data", data)
    process.client.post("/increments", json={"orders": 2, "visits@1d": 1})
    process.client.post(f"/increment/idle@1h?at={int(time.time()) - 7200}")
    wait_until(lambda: "counter_counters 2" in process.client.get("/metrics").text)
    process.process.terminate()
    assert process.wait() == 0
    *_, stopping, saved, stopped = process.log.splitlines()
    assert "stopping" in stopping
    assert saved.endswith(f"data file saved: file={data} counters=3 windows=2")
    assert stopped.endswith("stopped")

    caplog.set_level(logging.INFO)
    start_node(data=data)
    assert f"data file loaded: file={data} counters=3 windows=2" in caplog.messages
