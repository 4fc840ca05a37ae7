"""Writes the rows of a CSV file to the cluster, each of them once.

Every batch of rows also updates the file's progress counters, under `.imports/DIGEST/`. A batch is
atomic, so `rows` says where a later run must continue, however late that is. If two runs send the
same batch, `checksum` no longer matches `rows`. `balance` makes the three add up to 0.

Keys derived from the file would prevent duplicates, but a large file would fill the key table.
"""

from collections.abc import Iterator
from datetime import datetime, timezone
from itertools import groupby

from ..client import Counters
from ..names import DEFAULT_KEEP, escape_name, pack_batches, series_name, window_spec
from ..results import MayHaveCounted, Refused
from ..times import Time, is_future
from .csv_file import MAX_AMOUNT, CsvFile, Row

PROGRESS_PREFIX = ".imports/"
CHECKSUM_MODULUS = 9973  # a prime
UNKNOWN = -1  # the number of imported rows, if some may be missing or have been counted twice


def check_names(counters: Counters, file: CsvFile, writable: tuple[str, ...]) -> Iterator[str]:
    """Yield a message for each name that the cluster would reject."""
    checked_suffixes = set()
    for name in file.names:
        base = name.partition("@")[0]
        suffix = name.removeprefix(base)
        is_unusual = not base or escape_name(base) != base
        if not name.startswith(writable):
            yield f"{name}: your token may not write to this counter"
        elif is_unusual or suffix not in checked_suffixes:
            checked_suffixes.add(suffix)
            try:
                counters.count(name)
            except Refused as error:
                yield f"{name}: {error.detail}"


class Importer:
    """One run of an import. Creating it compares the file with a fresh read of the cluster.

    Args:
        counters: The cluster.
        file: A file with at least one row, and with no problems.
        writable: The prefixes that the caller may write to.
        now: The cluster's Unix time.

    Attributes:
        progress_prefix: Where the file's progress counters are.
        done: The number of rows that have been imported, including by earlier runs, or UNKNOWN.
        conflicts: The (series name, start) of each row that already has a count.
    """

    def __init__(
        self, counters: Counters, file: CsvFile, writable: tuple[str, ...], now: float
    ) -> None:
        self._counters = counters
        self._file = file
        self._now = now
        own_prefix = ""
        if not PROGRESS_PREFIX.startswith(writable):
            first_name = min(file.names)
            own_prefix = next(prefix for prefix in writable if first_name.startswith(prefix))
        self.progress_prefix = f"{own_prefix}{PROGRESS_PREFIX}{file.digest}/"
        self.done = self._read_done()
        self.conflicts: set[tuple[str, int | None]] = set()

        listed: dict[str, str] = {}  # maps the names of existing counters to their series names
        bases = [name.partition("@")[0] for name in file.names]
        for name, time, count in counters.rows(_common_prefix(bases), fresh=True):
            if name not in listed:
                listed[name] = series_name(name)
            start = int(time.timestamp()) if time else None
            if count and listed[name] in file.amounts.get(start, ()):
                self.conflicts.add((listed[name], start))
        self._keeps = choose_keeps(file.names, listed)

    def is_expired(self, row: Row) -> bool:
        """Return whether a row is older than its counter's retention."""
        spec = window_spec(self._full_name(row))
        return bool(spec and row.start is not None and row.start < spec.oldest_start(self._now))

    def add(self, rows: list[Row]) -> Iterator[int]:
        """Add rows that come after `done`, and yield the size of each batch once it is safe."""
        reserved = dict.fromkeys(self._progress(0), -MAX_AMOUNT)
        for start, group in groupby(rows, key=lambda row: row.start):
            by_name = {self._full_name(row): row for row in group}
            amounts = ((name, row.amount) for name, row in by_name.items())
            for batch in pack_batches(amounts, reserved):
                last_row = by_name[list(batch)[-1]]
                self._add_batch(batch, self._event_time(start), last_row.number)
                yield len(batch)
        if self._read_done() == UNKNOWN:
            raise MayHaveCounted("another import of this file has interfered with this one")

    def _add_batch(self, amounts: dict[str, int], at: Time | None, done: int) -> None:
        batch = amounts | subtract(self._progress(done), self._progress(self.done))
        self._counters.increment_many(batch, at=at)
        progress = self._counters.count(f"{self.progress_prefix}rows", fresh=True)
        if progress > done:
            self._counters.increment_many({name: -n for name, n in batch.items()}, at=at)
            raise MayHaveCounted("another import of this file has added rows; let it finish")
        if progress < done:
            raise MayHaveCounted("the last rows did not arrive; a node may have restarted")
        self.done = done

    def set(self, rows: list[Row]) -> Iterator[int]:
        """Replace the count of each row's counter or window, and yield 1 after each."""
        self._set_progress(UNKNOWN)  # if this run is interrupted, only --set can complete it
        for row in rows:
            self._counters.reset(self._full_name(row), row.amount, at=self._event_time(row.start))
            yield 1
        self._set_progress(len(self._file))

    def _read_done(self) -> int:
        stored = self._read_progress()
        rows = stored[f"{self.progress_prefix}rows"]
        return rows if stored == self._progress(rows) else UNKNOWN

    def _read_progress(self) -> dict[str, int]:
        return self._progress(0) | dict(self._counters.counts(self.progress_prefix, fresh=True))

    def _set_progress(self, rows: int) -> None:
        self._counters.increment_many(subtract(self._progress(rows), self._read_progress()))

    def _progress(self, rows: int) -> dict[str, int]:
        """Return the values of the progress counters once the first `rows` rows are imported."""
        checksum = rows**2 % CHECKSUM_MODULUS  # a linear one would still match after a duplicate
        values = {"rows": rows, "checksum": checksum, "balance": -rows - checksum}
        return {self.progress_prefix + name: value for name, value in values.items()}

    def _full_name(self, row: Row) -> str:
        return row.name if row.start is None else f"{row.name}:{self._keeps[row.name]}"

    def _event_time(self, start: int | None) -> Time | None:
        """Return the `at` for a window. Only a date can select a local day ahead of UTC."""
        if start is not None and is_future(range(start, start + 1), self._now):
            return datetime.fromtimestamp(start, timezone.utc).date()
        return start


def subtract(new: dict[str, int], old: dict[str, int]) -> dict[str, int]:
    """Return the increments that take counters from their old values to the new ones."""
    return {name: new[name] - old[name] for name in new if new[name] != old[name]}


def choose_keeps(in_file: dict[str, str], listed: dict[str, str]) -> dict[str, int]:
    """Return the KEEP that a node would choose for each series: the longest, or the default.

    Both arguments map names, with or without a KEEP, to series names.
    """
    keeps = {}
    for name, series in listed.items():
        if spec := window_spec(name):
            keeps[series] = spec.keep or DEFAULT_KEEP
    for name, series in in_file.items():
        if (spec := window_spec(name)) and spec.keep:
            keeps[series] = max(spec.keep, keeps.get(series, 0))
    for series in in_file.values():
        if spec := window_spec(series):
            keeps.setdefault(series, spec.default_keep)
    return keeps


def _common_prefix(names: list[str]) -> str:
    """Return the longest text that all names start with. There must be at least one."""
    prefix, last = min(names), max(names)  # every other name sorts between these two
    while not last.startswith(prefix):
        prefix = prefix[:-1]
    return prefix
