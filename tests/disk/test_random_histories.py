"""After any sequence of changes and failed saves, a data file loads as it was last saved."""

import contextlib
import random
import shutil

import pytest

from counter.disk import database
from tests.disk.files import dump, full_disk, load, new_key, open_file
from tests.helpers import NOW, add, delete, list_counts, new_store, reset, sync
from tests.mutations import mutate

DAY = 86_400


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
            store.collector.expire_windows(frozenset([()]), as_of=now, now=now)
        case 4:
            add(store, "orders", key=new_key(str(rng.randrange(5))), now=now)
        case 5:
            add(store, "users@1d:unique", str(rng.randrange(5)), now=now)
        case _:
            add(store, name, rng.choice([1, -1, 128, 70_000, 2**40, 2**70]), now=now)


def run_history(path, seed):
    """Change two stores at random, and check that one store's file always has its last save."""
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
def test_a_file_follows_a_random_history(path, seed):
    run_history(path, seed)


def test_a_random_history_notices_if_dropped_rows_stay_in_the_file(path, monkeypatch):
    mutate(monkeypatch, database.save, "DELETE_ROWS, keys", "DELETE_ROWS, []")
    with pytest.raises(AssertionError):
        run_history(path, seed=0)
