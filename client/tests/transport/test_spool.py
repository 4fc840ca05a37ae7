"""A large download waits in temporary files, or in memory if those cannot be written."""

import os
import tempfile

import pytest
from counter_client.transport import spool as spool_module
from counter_client.transport.spool import spool

SIZE = 100_000
PIECES = [b"a" * SIZE, b"b" * SIZE, b"the end"]


@pytest.fixture(autouse=True)
def small_pieces(monkeypatch):
    monkeypatch.setattr(spool_module, "PIECE_BYTES", SIZE)


@pytest.fixture
def files(monkeypatch):
    """The temporary files that have been opened."""
    files = []
    real_open = tempfile.TemporaryFile

    def open_and_record(**options):
        files.append(real_open(**options))
        return files[-1]

    monkeypatch.setattr(tempfile, "TemporaryFile", open_and_record)
    return files


def test_a_download_takes_the_memory_of_only_a_few_pieces():
    tracemalloc = pytest.importorskip("tracemalloc")
    tracemalloc.start()
    try:
        length = sum(map(len, spool(bytes(SIZE) for _ in range(100))))
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert length == 100 * SIZE
    assert peak < length / 2


def test_a_file_is_freed_before_its_piece_is_written_elsewhere(files):
    pieces = spool(PIECES)
    assert next(pieces) == PIECES[0]
    assert [file.closed for file in files] == [True, False]
    assert list(pieces) == PIECES[1:]


def test_a_failed_download_frees_its_files(files):
    def download():
        yield from PIECES
        raise ConnectionResetError

    with pytest.raises(ConnectionResetError):
        spool(download())
    assert [file.closed for file in files] == [True, True]


def test_a_missing_folder_does_no_harm(monkeypatch, tmp_path):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    assert list(spool(PIECES)) == PIECES


@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="needs /dev/full")
def test_a_full_disk_does_no_harm(monkeypatch):
    monkeypatch.setattr(tempfile, "TemporaryFile", lambda **_: open("/dev/full", "w+b"))
    assert list(spool(PIECES)) == PIECES
