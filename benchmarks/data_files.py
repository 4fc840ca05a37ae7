"""Writes a node's data file directly, which is much quicker than sending a year of traffic."""

import base64
import itertools
import random
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

from counter.crdt import blocks
from counter.crdt.retries.pages import PAGE_SIZE, Page, pack
from counter.crdt.retries.records import NO_QUOTA, Increment, Record, encode_increments
from counter.crdt.row_keys import Subtotal
from counter.crdt.table import Delta, Row, new_id
from counter.disk import database
from counter.disk.file_format import Meta

KEY_TTL_S = 4 * 86_400
COUNTERS_PER_EVENT = 3  # A meter adds to the usage, the customer's total and the balance.

# A counter's name, its windows, and the count in each of those windows.
Counts = tuple[str, range, int]


def write_data_file(path: Path, counters: Iterable[Counts], writers: int, keys: int = 0) -> None:
    """Write a file in which each of `writers` nodes has added an equal share of every count.

    The file also has the idempotency records of `keys` metered events.
    """
    writer_ids = [new_id() for _ in range(writers)]
    rows: list[Row] = []
    for name, windows, count in counters:
        for block, amounts in fill_blocks(windows, count // writers):
            for writer in writer_ids:
                seq = len(rows) + 1
                rows.append(Row(seq, seq, writer, Subtotal(name, block, writer, seq), amounts))

    pages = list(pack_records(writer_ids[0], keys, subtotals=len(rows)))
    vector = {row.writer: row.seq for row in rows}
    vector |= {page.seqs.writer: page.seqs.last for page in pages}
    meta = Meta(
        cluster="counter",
        time_zone="UTC",
        inode="",
        saved_at=time.time(),
        trusted_time=time.time(),
        vector=vector,
        purged={},
        members=[],
        keep=[],
    )
    with database.connect(str(path)) as db:
        database.create(db, meta)
        database.switch_to_large_pages(db)  # A node does this before its file grows.
        database.save(db, meta, Delta(vector, rows, {}, pages), dropped=[])


def fill_blocks(windows: range, amount: int) -> Iterator[tuple[int, blocks.Amounts]]:
    """Yield the number and the amounts of each block, with `amount` in each of the windows."""
    for block, group in itertools.groupby(windows, blocks.block_of):
        positions = [window % blocks.WINDOWS_PER_BLOCK for window in group]
        values = [0] * positions[0] + [amount] * len(positions)
        written = sum(1 << position for position in positions)
        yield block, blocks.Amounts(blocks.pack(values), written)


def pack_records(writer: str, keys: int, subtotals: int) -> Iterator[Page]:
    """Yield the records of `keys` events, whose sequence numbers follow those of the subtotals.

    Hashes and amounts are random, so that the records compress no better than real ones.
    """
    seqs = itertools.count(subtotals + 1)
    started_at = time.time() - KEY_TTL_S / 2

    def create_record(number: int) -> Record:
        increments = {
            rank: Increment(random.randint(1, subtotals), 0, next(seqs), random.randint(1, 5000))
            for rank in range(COUNTERS_PER_EVENT)
        }
        return Record(
            seq=next(seqs),
            writer=writer,
            key_hash=random_hash(),
            request_hash=random_hash(),
            bare_key_hash=random_hash(),  # Only nodes with access tokens store this third hash.
            quota=NO_QUOTA,
            created_at=round(started_at + number / keys * KEY_TTL_S / 2, 3),
            ttl_s=KEY_TTL_S,
            increments=encode_increments(increments),
        )

    for numbers in itertools.batched(range(keys), PAGE_SIZE, strict=False):
        yield pack([create_record(number) for number in numbers])


def random_hash() -> str:
    return base64.b64encode(random.randbytes(12)).decode()
