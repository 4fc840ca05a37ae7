"""Chunks give back the rows that were packed, and keep none that the store has removed."""

import contextlib
import json
import random
import shutil
import sqlite3
import zlib
from array import array
from unittest import mock

import pytest

from counter.cluster.protocol import to_json
from counter.crdt.blocks import Amounts
from counter.crdt.decoding import parse_row
from counter.crdt.row_keys import Subtotal
from counter.crdt.table import MAX_SEQ, Row
from counter.disk import chunks, database
from counter.disk.backups import back_up
from counter.errors import DataFileError
from tests.disk.files import (
    collect_garbage,
    dump,
    fill,
    full_disk,
    list_packed,
    load,
    make_store,
    new_key,
    open_file,
    save,
    save_and_confirm,
)
from tests.helpers import NOW, add, count, delete, list_counts, new_store, reset, sync
from tests.mutations import mutate

DAY = 86_400
WRITER = "e50886c6-3dfa-8da2"


def new_row(counter="views@1d", writer=WRITER, block=650, start=1, seq=2, values=(5, 0, 7), mask=5):
    key = Subtotal(counter, block, writer, start)
    return Row(seq, seq, writer, key, Amounts(array("q", values), mask))


def expire(store, now):
    store.collector.expire_windows(frozenset([()]), as_of=now, now=now)


@pytest.fixture(autouse=True)
def pack_after_each_save(monkeypatch):
    monkeypatch.setattr("counter.disk.datafile.PACK_INTERVAL_S", 0)


# The format


def test_the_largest_chunk_can_be_unpacked():
    values = [2**63 - 1, -(2**63)] * 16
    rows = [new_row(f"{n}@1d", values=values, mask=2**32 - 1) for n in range(chunks.MAX_ROWS)]
    assert chunks.unpack(chunks.pack(rows)) == rows


@pytest.mark.parametrize(
    "fault",
    [
        {"counter": "views@24h"},
        {"counter": "a\nb@1d"},
        {"counter": "has-no-windows"},
        {"writer": "nobody"},
        {"block": 2**31},
        {"start": MAX_SEQ},
        {"seq": MAX_SEQ},
        {"values": [5, 6, 7]},
        {"values": [5]},
        {"values": [], "mask": 0},
    ],
    ids=str,
)
def test_a_row_that_a_peer_would_refuse_is_refused(fault):
    row = new_row(**fault)
    with pytest.raises(ValueError, match="bad row"):
        parse_row(json.loads(to_json(row)))
    with pytest.raises(ValueError, match=r"invalid|name"):
        chunks.unpack(chunks.pack([new_row(), row]))


def test_decompression_is_bounded():
    with pytest.raises(ValueError, match="size"):
        chunks.unpack(b"[[],[]]\n" + zlib.compress(bytes(10**7)))


@pytest.mark.usefixtures("eager_packing")
@pytest.mark.parametrize(
    "statement",
    [
        "DROP TABLE chunks",
        "UPDATE chunks SET data = NULL",
        "UPDATE chunks SET data = substr(data, 2)",
        "UPDATE chunks SET first_key = first_key || '0'",
    ],
)
def test_a_damaged_chunk_is_neither_loaded_nor_backed_up(path, statement):
    save(path, make_store())
    with contextlib.closing(sqlite3.connect(path)) as db:
        db.executescript(statement)
    with pytest.raises(DataFileError, match="damaged"):
        load(path)
    with pytest.raises(DataFileError, match="damaged"):
        back_up(str(path), f"{path}.copy")


# Packing and removing


def test_subtotals_are_packed_step_by_step_unless_their_windows_are_short(path):
    store, file = open_file(path)
    fill(store, "limits:%d@1m", database.ROWS_PER_PACK)
    fill(store, "views/%d@1d", 2 * database.ROWS_PER_PACK)
    for steps in range(3):
        file.save_when_due()
        assert len(list_packed(path)) == steps * database.ROWS_PER_PACK
    file.close()
    assert dump(load(path)) == dump(store)


def test_an_increment_overrides_a_chunk_without_rewriting_it(path):
    store, file = open_file(path)
    assert save_and_confirm(file, fill(store, "views/%d", 100))
    packed = list_packed(path)
    assert save_and_confirm(file, add(store, "views/7"))
    file.close()
    assert list_packed(path) == packed != []
    assert count(load(path), "views/7") == 2


@pytest.mark.usefixtures("eager_packing")
def test_deleted_and_expired_amounts_leave_their_chunks_with_the_next_save(path):
    store, file = open_file(path)
    add(store, "expired@1d", now=NOW - 500 * DAY)
    add(store, "deleted")
    assert save_and_confirm(file, add(store, "kept"))
    assert len(list_packed(path)) == 3

    delete(store, "deleted")
    store.collector.collect(store.vector())  # This leaves a tombstone.
    expire(store, NOW)
    file.save_when_due()
    assert [row.key.counter for row in list_packed(path)] == ["kept"]
    file.close()


def test_saving_goes_on_while_packing_fails(path, caplog):
    store, file = open_file(path)
    with mock.patch("counter.disk.chunks.pack", side_effect=OSError):
        for _ in range(2):
            assert save_and_confirm(file, fill(store, "views/%d", 100))
    file.close()
    assert "cannot pack" in caplog.text
    assert dump(load(path)) == dump(store)


@pytest.mark.parametrize("finder", ["a removal", "packing"])
def test_a_running_node_that_finds_a_damaged_chunk_writes_the_file_again(path, caplog, finder):
    store, file = open_file(path)
    assert save_and_confirm(file, fill(store, "views/%d", 100))
    file._db.executescript("UPDATE chunks SET data = substr(data, 2)")
    file._last_seen = path.stat()  # A failing disk does not update the modification time.

    if finder == "a removal":
        delete(store, "views/7")
        collect_garbage(store)
    else:
        fill(store, "views/%d", 100)
    for _ in range(2):
        file.save_when_due()
    file.close()
    assert "damaged" in caplog.text
    assert dump(load(path)) == dump(store)


# Random histories


def change_at_random(store, rng, now):
    name = rng.choice(["a", "a/b", 'é"\\', "\N{ROCKET}"]) + rng.choice(["", "@1m", "@1d", "@1mo"])
    match rng.randrange(12):
        case 0:
            reset(store, name, rng.randrange(3), now=now)
        case 1:
            delete(store, name, now=now)
        case 2:
            store.collector.collect(store.vector())
        case 3:
            expire(store, now)
        case 4:
            add(store, "orders", key=new_key(str(rng.randrange(5))), now=now)
        case 5:
            add(store, "users@1d:unique", str(rng.randrange(5)), now=now)
        case _:
            add(store, name, rng.choice([1, -1, 128, 70_000, 2**40, 2**70]), now=now)


def run_history(path, monkeypatch, seed):
    """Change two stores at random, and check that one store's file always has its last save."""
    monkeypatch.setattr(chunks, "MAX_ROWS", 4)
    monkeypatch.setattr(chunks, "MIN_ROWS_TO_ADD", 2)
    monkeypatch.setattr(database, "ROWS_PER_PACK", 20)
    monkeypatch.setattr(database, "LARGE_SAVE_ROWS", 8)
    rng = random.Random(seed)
    peer = new_store()
    store, file = open_file(path)
    with contextlib.closing(file):
        for day in range(0, 600, 10):
            now = NOW + day * DAY
            for _ in range(rng.randrange(20)):
                change_at_random(rng.choice([store, peer]), rng, now)
            if rng.random() < 0.3:
                sync(store, peer)
            if rng.random() < 0.2:
                with full_disk(rng.randrange(60_000)):
                    file.save_when_due()
            file.save_when_due()

            after_a_kill = load(shutil.copy(path, path.with_name("copy")))
            assert dump(after_a_kill) == dump(store)
            assert list_counts(after_a_kill, now) == list_counts(store, now)


@pytest.mark.parametrize("seed", range(3))
def test_a_file_follows_a_random_history(path, monkeypatch, seed):
    run_history(path, monkeypatch, seed)


MUTATIONS = {
    "a dropped row stays in its chunk": (database.save, "dropped_keys + ", ""),
    "a chunk overrides newer JSON": (database.read_delta, "row.key not in overridden", "True"),
    "older JSON overrides a chunk": (database._move_to_chunks, "map(to_json, packed)", "[]"),
    "ranges overlap": (chunks._replace, "_sort_key(row.key)", "row.seq"),
}


@pytest.mark.parametrize("name", MUTATIONS)
def test_a_random_history_notices_a_broken_rule(path, monkeypatch, name):
    mutate(monkeypatch, *MUTATIONS[name])
    with pytest.raises(AssertionError):
        run_history(path, monkeypatch, seed=0)


# Converting a file of version 4


@pytest.fixture
def old_store(path, monkeypatch):
    """A store whose rows are saved at `path` in the format of version 4.4."""
    store = make_store()
    fill(store, "views/%d@1d", 3000)
    save(path, store)
    with contextlib.closing(sqlite3.connect(path)) as db:
        db.executescript("DROP TABLE chunks; PRAGMA user_version = 8")
    monkeypatch.setattr(database, "LARGE_SAVE_ROWS", 3000)
    return store


def read_format(path):
    _magic, version, _application_id = database.HEADER.unpack_from(path.read_bytes())
    return version


def test_the_first_start_converts_and_shrinks_an_old_file(path, old_store):
    old_size = path.stat().st_size
    load(path)
    assert read_format(path) == 9
    assert path.stat().st_size < old_size / 2
    assert dump(load(path)) == dump(old_store)


def test_a_backup_converts_neither_the_file_nor_its_copy(path, old_store, tmp_path):
    back_up(str(path), str(tmp_path / "backup"))
    assert read_format(path) == read_format(tmp_path / "backup") == 8
    assert dump(load(tmp_path / "backup")) == dump(old_store)


@pytest.mark.usefixtures("old_store")
def test_without_room_to_convert_it_an_old_file_works_until_the_next_start(path, caplog):
    with full_disk(100_000):
        store, file = open_file(path)
    assert "cannot convert" in caplog.text

    delete(store, "views/1234@1d")
    collect_garbage(store)
    assert save_and_confirm(file, add(store, "visits"))
    file.close()
    assert read_format(path) == 8
    assert b"views/1234" not in path.read_bytes()

    assert dump(load(path)) == dump(store)
    assert read_format(path) == 9


def test_a_kill_during_the_conversion_loses_nothing(path, old_store, tmp_path, monkeypatch):
    add_to_chunks = chunks.add

    def add_and_copy_the_files(db, rows):
        packed = add_to_chunks(db, rows)
        for suffix in ("", "-journal"):
            shutil.copy(f"{path}{suffix}", tmp_path / f"killed{suffix}")
        return packed

    # With a tiny cache, the unfinished transaction has already overwritten part of the file.
    monkeypatch.setattr(database, "SETTINGS", f"{database.SETTINGS} PRAGMA cache_size = 1;")
    with mock.patch.object(chunks, "add", add_and_copy_the_files):
        load(path)
    assert dump(load(tmp_path / "killed")) == dump(old_store)
