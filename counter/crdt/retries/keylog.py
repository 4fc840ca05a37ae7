"""Stores the rows of idempotency records in about 60 bytes each, including their index.

A record is written once, is read only if its request is retried, and then expires. So each
replica's records are kept in a log of pages, of which all but the last are compressed:

    replica A   [ seq 1-200, packed ] [ seq 201-400, packed ] [ seq 401-412 ]
    replica B   [ seq 3-390, packed ] [ seq 391-409 ]

An index says on which page a key is. Looking up a new key, which is the usual case, reads no page.
"""

import heapq
import itertools
import math
from array import array
from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from operator import attrgetter

from counter.crdt.retries.packing import PACK_CHARACTERS, MergedRuns, PackedRows, Run
from counter.crdt.table import Row, Rows, Vector

REPLICA_ID_LENGTH = 18

BUCKETS = 4096
FINGERPRINTS = 2**24
PAGE_NUMBERS = 2**40

BY_LAST_SEQ = attrgetter("last_seq")


@dataclass(slots=True)
class Page:
    """Some consecutive records of one replica.

    Attributes:
        number: Identifies the page in the index.
        replica: The replica that wrote the records.
        rows: The records, oldest first. They are a list until the page is full, and then packed.
        characters: The total length of the rows' values.
        last_seq: The sequence number of the newest row.
        expires_at: The earliest Unix time at which any of the records expires.
    """

    number: int
    replica: str
    rows: list[Row] | PackedRows
    characters: int = 0
    last_seq: int = 0
    expires_at: float = math.inf


class KeyLog:
    """The rows of all idempotency records. Not thread-safe.

    Args:
        expiry_of: Returns the Unix time at which a row expires.
    """

    def __init__(self, expiry_of: Callable[[Row], int]) -> None:
        self._expiry_of = expiry_of
        self._logs: dict[str, list[Page]] = defaultdict(list)  # By replica, oldest first.
        self._pages: dict[int, Page] = {}  # By number.
        self._page_numbers = itertools.count()
        self._index = PageIndex()
        self._expiry_heap: list[tuple[int, int]] = []  # Pairs of a Unix time and a page number.

    def append(self, row: Row, expires_at: int) -> None:
        """Add a row, which must be the newest of its replica."""
        log = self._logs[row.replica]
        if log and isinstance(log[-1].rows, list):
            rows = log[-1].rows
        else:
            rows = []
            log.append(self._new_page(row.replica, rows))

        page = log[-1]
        rows.append(row)
        page.characters += len(row.value)
        page.last_seq = row.seq
        if page.characters >= PACK_CHARACTERS:
            page.rows = PackedRows(rows)

        self._index.add(digest_of(row), page.number)
        if expires_at < page.expires_at:
            self._schedule_expiry(page, expires_at)

    def find(self, digest: str) -> list[Row]:
        """Return the rows for a key, in no particular order."""
        found = []
        for number in self._index.find(digest):
            found += [row for row in self._pages[number].rows if digest_of(row) == digest]
        return found

    def rows_between(self, since: Vector, until: Vector) -> Rows:
        """Return the rows that are in `until` but not in `since`, oldest first.

        This unpacks at most two pages of each replica. Later changes do not affect the result.
        """
        runs = []
        for replica, log in self._logs.items():
            seqs = range(since.get(replica, 0) + 1, until.get(replica, 0) + 1)
            if seqs:
                runs.append(_slice(log, seqs))
        return MergedRuns(runs)

    # Removing

    def remove(self, row: Row) -> None:
        """Remove a row that find() has returned."""
        log = self._logs[row.replica]
        page = log[bisect_left(log, row.seq, key=BY_LAST_SEQ)]
        self._index.remove(digest_of(row), page.number)
        self._shrink(page, [each for each in page.rows if each != row])

    def remove_expired(self, before: float) -> list[Row]:
        """Remove one page's rows that have expired by a Unix time, and return them.

        The result is empty only if no page has any such rows.
        """
        while self._expiry_heap and self._expiry_heap[0][0] <= before:
            _, number = heapq.heappop(self._expiry_heap)
            page = self._pages.get(number)
            # The page may have gone or changed since its entry was added to the heap.
            if page is not None and page.expires_at <= before:
                return self._remove_expired_from(page, before)
        return []

    def _remove_expired_from(self, page: Page, before: float) -> list[Row]:
        expired = []
        remaining = []
        for row in page.rows:
            if self._expiry_of(row) <= before:
                expired.append(row)
                self._index.remove(digest_of(row), page.number)
            else:
                remaining.append(row)
        self._shrink(page, remaining)
        return expired

    def _shrink(self, page: Page, remaining: list[Row]) -> None:
        """Reduce a page to some of its rows, and move them to the previous page if they fit.

        Otherwise, a few long-lived keys among many short-lived ones would end up with a page each.
        """
        log = self._logs[page.replica]
        position = bisect_left(log, page.last_seq, key=BY_LAST_SEQ)
        previous = log[position - 1] if position > 0 else None

        if not remaining:
            self._delete_page(log, position)
        elif previous and previous.characters + _characters(remaining) <= PACK_CHARACTERS:
            self._move_rows(remaining, source=page, target=previous)
            self._delete_page(log, position)
        else:
            self._rewrite(page, remaining)

    def _move_rows(self, rows: list[Row], *, source: Page, target: Page) -> None:
        for row in rows:
            self._index.remove(digest_of(row), source.number)
            self._index.add(digest_of(row), target.number)
        self._rewrite(target, [*target.rows, *rows])

    def _delete_page(self, log: list[Page], position: int) -> None:
        page = log.pop(position)
        del self._pages[page.number]

    def _rewrite(self, page: Page, rows: list[Row]) -> None:
        page.rows = rows if isinstance(page.rows, list) else PackedRows(rows)
        page.characters = _characters(rows)
        page.last_seq = rows[-1].seq
        expires_at = min(map(self._expiry_of, rows))
        if expires_at != page.expires_at:
            self._schedule_expiry(page, expires_at)

    def _new_page(self, replica: str, rows: list[Row]) -> Page:
        page = Page(next(self._page_numbers), replica, rows)
        self._pages[page.number] = page
        return page

    def _schedule_expiry(self, page: Page, expires_at: int) -> None:
        page.expires_at = expires_at
        heapq.heappush(self._expiry_heap, (expires_at, page.number))


class PageIndex:
    """Says on which pages a key may be, in 8 bytes for each key. A dictionary would take 100.

    The hash of a key's digest gives a bucket and a fingerprint. A bucket is a sorted array of
    64-bit entries, each a fingerprint (24 bits) followed by a page number (40 bits). Two keys
    rarely share a bucket and a fingerprint, and then a lookup merely reads one page too many.
    """

    def __init__(self) -> None:
        self._buckets: dict[int, array[int]] = defaultdict(lambda: array("Q"))

    def add(self, digest: str, page_number: int) -> None:
        """Record that a page has a row for a key."""
        bucket, first_entry = self._locate(digest)
        insort(bucket, first_entry + page_number)

    def remove(self, digest: str, page_number: int) -> None:
        """Undo one call of add()."""
        bucket, first_entry = self._locate(digest)
        del bucket[bisect_left(bucket, first_entry + page_number)]

    def find(self, digest: str) -> set[int]:
        """Return the numbers of the pages that may have a row for a key."""
        bucket, first_entry = self._locate(digest)
        numbers = set()
        position = bisect_left(bucket, first_entry)
        while position < len(bucket) and bucket[position] < first_entry + PAGE_NUMBERS:
            numbers.add(bucket[position] - first_entry)
            position += 1
        return numbers

    def _locate(self, digest: str) -> tuple["array[int]", int]:
        """Return a key's bucket, and the entry that the key would have on page 0."""
        rest, bucket_number = divmod(hash(digest), BUCKETS)
        fingerprint = rest % FINGERPRINTS
        return self._buckets[bucket_number], fingerprint * PAGE_NUMBERS


def slot_for(digest: str, replica: str) -> str:
    """Return the slot of a replica's record for a key. digest_of() takes it apart again."""
    return digest + replica


def digest_of(row: Row) -> str:
    """Return the digest of the key that a record is for; see KeySlot in crdt/slots.py."""
    return str(row.slot)[:-REPLICA_ID_LENGTH]


def _characters(rows: list[Row]) -> int:
    return sum(len(row.value) for row in rows)


def _slice(log: list[Page], seqs: range) -> Run:
    """Return a log's rows in a range. The pages at both ends are copied, and the others shared."""
    first = bisect_left(log, seqs[0], key=BY_LAST_SEQ)
    last = bisect_left(log, seqs[-1], key=BY_LAST_SEQ)
    run: Run = [page.rows for page in log[first : last + 1]]
    if run:
        run[0] = [row for row in run[0] if row.seq in seqs]
        run[-1] = [row for row in run[-1] if row.seq in seqs]
    return run
