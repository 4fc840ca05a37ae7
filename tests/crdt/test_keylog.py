"""Compressed idempotency records behave like a plain list of rows, in a fraction of the memory."""

import base64
import contextlib
import random
import tracemalloc
from unittest import mock

import pytest

from counter.cluster.protocol import Message
from counter.crdt.retries.idempotency import Key
from counter.crdt.retries.keylog import KeyLog, digest_of
from counter.crdt.retries.packing import split_rows
from counter.crdt.table import Row, new_id
from tests.cluster.fakes import new_message
from tests.helpers import HOUR, NOW, add, count, new_store, sync

REPLICAS = [new_id(), new_id()]


def new_row(seq, replica, expires_at):
    return Row(seq, seq, replica, f"key-{seq % 150}{replica}", str(expires_at))


def expiry_of(row):
    return int(row.value)


@pytest.mark.parametrize("seed", range(10))
def test_log_agrees_with_a_list(seed, monkeypatch):
    monkeypatch.setattr("counter.crdt.retries.keylog.PACK_CHARACTERS", 20)
    monkeypatch.setattr("counter.crdt.retries.keylog.BUCKETS", 2)  # so that keys collide
    monkeypatch.setattr("counter.crdt.retries.keylog.FINGERPRINTS", 8)
    rng = random.Random(seed)
    log = KeyLog(expiry_of)
    rows = []
    snapshots = []

    for now in range(1, 400):
        rows.append(new_row(now, rng.choice(REPLICAS), now + rng.choice([5, 30, 200])))
        log.append(rows[-1], expiry_of(rows[-1]))
        if rng.random() < 0.1:
            log.remove(rows.pop(rng.randrange(len(rows))))
        if rng.random() < 0.2:
            while log.remove_expired(before=now):
                pass
            rows = [row for row in rows if expiry_of(row) > now]

        digest = f"key-{rng.randrange(150)}"
        assert sorted(log.find(digest)) == [row for row in rows if digest_of(row) == digest]

        since = {replica: rng.randrange(now) for replica in REPLICAS}
        until = {replica: rng.randrange(2 * now) for replica in REPLICAS}
        expected = [row for row in rows if row.is_in(until) and not row.is_in(since)]
        snapshots.append((log.rows_between(since, until), expected))

    for snapshot, expected in snapshots:
        assert len(snapshot) == len(expected)
        assert list(snapshot) == expected


def test_long_lived_keys_share_pages_once_the_others_have_expired(monkeypatch):
    monkeypatch.setattr("counter.crdt.retries.keylog.PACK_CHARACTERS", 100)
    log = KeyLog(expiry_of)
    for seq in range(1, 5001):
        expires_at = 9 if seq % 100 == 0 else 1
        log.append(new_row(seq, REPLICAS[0], expires_at), expires_at)
    while log.remove_expired(before=1):
        pass
    assert len(log.remove_expired(before=9)) == 50


def test_records_of_a_file_are_sorted_in_runs(monkeypatch):
    monkeypatch.setattr("counter.crdt.retries.packing.PACK_CHARACTERS", 7)
    monkeypatch.setattr("counter.crdt.retries.packing.RUN_CHARACTERS", 30)
    rows = [new_row(seq, REPLICAS[seq % 2], 1) for seq in range(1, 200)]
    others, records = split_rows(random.Random(1).sample(rows, len(rows)))
    assert (others, len(records), list(records)) == ([], len(rows), rows)


def test_retry_in_the_middle_of_a_merge_counts_once():
    key = Key("order-1", "request", HOUR)
    sender = new_store()
    receiver = new_store()
    add(sender, "orders", key=key)
    for number in range(600):
        add(sender, "other", key=Key(str(number), "request", HOUR))
    delta = sender.delta({})

    def records_with_a_retry():
        yield from delta.records
        assert receiver.usage().idempotency_keys > 0
        # The receiver lacks the increments, so it must neither confirm nor pass on their records.
        assert len(receiver.delta({}).records) == 0
        assert not add(receiver, "orders", key=key).is_replay

    with mock.patch("counter.store.store.complete_or_crash", contextlib.nullcontext()):
        receiver.merge(delta._replace(records=records_with_a_retry()))
    assert count(receiver, "orders") == 1
    sync(sender, receiver)
    assert count(sender, "orders") == 1


@pytest.mark.heavy
def test_joining_node_needs_little_memory_for_each_key(monkeypatch):
    # These two cost a fixed amount of memory, so they are scaled down with the number of keys.
    monkeypatch.setattr("counter.crdt.retries.packing.RUN_CHARACTERS", 90_000)
    monkeypatch.setattr("counter.crdt.retries.keylog.BUCKETS", 16)
    keys = 40_000
    rng = random.Random(1)
    sender = new_store()
    for number in range(keys):
        digest = base64.b64encode(rng.randbytes(12)).decode()
        add(sender, "orders@1d", key=Key(digest, digest[::-1], HOUR), now=NOW + number / 7)

    receiver = new_store()
    tracemalloc.start()
    message = new_message(**sender.delta({})._asdict())
    receiver.merge(Message.decode(message.encode()).delta)
    kept, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert receiver.usage().idempotency_keys == keys
    assert kept < 80 * keys
    assert peak < 200 * keys
