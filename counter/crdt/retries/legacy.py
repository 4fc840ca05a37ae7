"""Up to version 4.1, nodes saved and sent each idempotency record as a row of the table:

    [seq, seq, writer, key_hash + writer, "request_hash quota created_at ttl_s increments"]

This module converts between those rows and pages, for old data files and for old peers.
"""

import heapq
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import Any

from counter.crdt.decoding import parse_row
from counter.crdt.retries.pages import PAGE_SIZE, Page, pack
from counter.crdt.retries.records import Record
from counter.crdt.table import Row

RUN_SIZE = 20_000  # parse_rows() sorts this many records at a time, which bounds its memory.


def reads_pages(version: str) -> bool:
    """Return whether a node of this version accepts pages."""
    return version.split(".")[:2] not in (["4", "0"], ["4", "1"])


def to_rows(pages: Iterable[Page]) -> Iterator[list[Any]]:
    """Yield the records on some pages as old rows, oldest first."""
    by_writer = groupby(pages, key=lambda page: page.seqs.writer)
    for record in heapq.merge(*[_consume(deque(run)) for _, run in by_writer]):
        times = f"{record.created_at:.3f} {record.ttl_s:.10g}"
        value = f"{record.request_hash} {record.quota} {times} {record.increments}"
        yield [record.seq, record.seq, record.writer, record.key_hash + record.writer, value]


def parse_rows(arrays: Iterable[Any]) -> tuple[list[Row], list[Page]]:
    """Parse some rows, and put any old records among them on pages. Raises ValueError.

    A data file has its records in no useful order. They are sorted in compressed runs, which are
    then merged, as in an external merge sort.
    """
    rows = []
    runs = []
    unsorted = []
    size = 0
    for fields in arrays:
        record = _parse_record(fields)
        if record is None:
            rows.append(parse_row(fields))
            continue

        unsorted.append(record)
        size += record.size
        if size >= RUN_SIZE:
            runs.append(deque(_paginate(sorted(unsorted, key=_log_order))))
            unsorted = []
            size = 0

    last_run = sorted(unsorted, key=_log_order)
    return rows, list(_paginate(heapq.merge(*map(_consume, runs), last_run, key=_log_order)))


def _parse_record(fields: Any) -> Record | None:
    """Return the record in an old row, or None for any other kind of row."""
    match fields:
        case [version, int(seq), str(writer), str(key), str(value)] if version == seq:
            request_hash, quota, created_at, ttl_s, increments = value.split(" ", maxsplit=4)
            return Record(
                seq=seq,
                writer=writer,
                key_hash=key.removesuffix(writer),
                request_hash=request_hash,
                quota=quota,
                created_at=float(created_at),
                ttl_s=float(ttl_s),
                increments=increments,
            )
    return None


def _log_order(record: Record) -> tuple[str, int]:
    return record.writer, record.seq


def _paginate(records: Iterable[Record]) -> Iterator[Page]:
    """Yield pages with some records, which must be in the order of _log_order()."""
    pending: list[Record] = []
    size = 0
    for record in records:
        if pending and (size >= PAGE_SIZE or record.writer != pending[0].writer):
            yield pack(pending)
            pending = []
            size = 0
        pending.append(record)
        size += record.size
    if pending:
        yield pack(pending)


def _consume(run: deque[Page]) -> Iterator[Record]:
    """Yield the records on some pages, and release each page so that its memory is used again."""
    while run:
        yield from run.popleft().unpack()
