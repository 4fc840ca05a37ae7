"""An import's key, such as usage-2027-01-03, which lets the nodes add its rows only once.

Each batch has an idempotency key that derives from the import's key, a hash of all the rows, and
the batch's index. So the nodes recognize the batches that an earlier run has already added.

That alone would not stop a second run with one changed row, which has another hash. So before its
first batch, an import *ties* its key to its rows. It adds 0, which creates no counter, to a name
that contains the hash, with an idempotency key that does not. A node refuses an idempotency key
that comes with a different request, and so it refuses the import's key with any other rows.

Nodes with tokens keep the keys of each folder apart, as in shop/ and blog/, and a token may be able
to write in only one. So the key is tied in several folders, to be found with any suitable token.
"""

import hashlib
import json
import shlex
from dataclasses import dataclass
from itertools import accumulate
from typing import Any, NoReturn

from ...errors import CounterError
from ...keys import MAX_KEY_TTL_S
from ...names import common_prefix
from ...problems import Problem
from ...values import AnyRow, Receipt, Row
from ..bulk import BulkClient, wait_for_copy
from ..output import NOTHING_IMPORTED, ExitStatus, fail, warn

DEFAULT_TTL_S = 7 * 86_400
TIME_TO_FINISH_S = 900  # Even the largest file takes less.
MAX_FOLDER_DEPTH = 4
LONG_AGO = 1.0  # a Unix time


@dataclass(frozen=True)
class ImportKey:
    """The key of one import.

    Attributes:
        name: The value of --key, or else `rows_hash`.
        rows_hash: Identifies the rows, whatever their order and spelling in the file.
        ttl_s: How long the nodes remember the key.
        folders: The prefixes under which the key is tied. An anonymous caller has none.
    """

    name: str
    rows_hash: str
    ttl_s: int
    folders: list[str]

    @property
    def options(self) -> str:
        """The options with which another run continues this import."""
        return f"--add --key {shlex.quote(self.name)}"

    @property
    def batch_ttl_s(self) -> int:
        """How long the nodes remember a batch: until a rerun that has begun in time has ended."""
        return min(self.ttl_s + min(self.ttl_s, TIME_TO_FINISH_S), MAX_KEY_TTL_S)

    def for_batch(self, index: int) -> str:
        """Return the idempotency key of a batch."""
        return f"import/{hash_values(self.name, self.rows_hash)}/{index}"


def create_key(
    counters: BulkClient, name: str | None, ttl_s: int, row_batches: list[list[AnyRow]]
) -> ImportKey:
    """Return the key for batches of sorted rows. Without a `name`, it is named after the rows."""
    rows_hash = hash_values(*map(hash_values, row_batches))
    names = {row.name for batch in row_batches for row in batch}
    folders = list_folders(names, counters.read_write_prefixes())
    return ImportKey(name or rows_hash, rows_hash, ttl_s, folders)


def hash_values(*values: object) -> str:
    return hashlib.sha256(json.dumps(values).encode()).hexdigest()[:32]


def list_folders(names: set[str], write_prefixes: list[str]) -> list[str]:
    """Return each write prefix that has some of the names, and the folders in it that have all.

    For shop/eu/a and shop/eu/b, a token that may write everything gets "", shop/ and shop/eu/. A
    token for shop/ gets the last two.
    """
    folders = set()
    for prefix in write_prefixes:
        if covered := [name for name in names if name.startswith(prefix)]:
            *segments, _rest = common_prefix(covered).split("/", MAX_FOLDER_DEPTH)
            parents = accumulate(f"{segment}/" for segment in segments)
            folders |= {prefix, *(parent for parent in parents if parent.startswith(prefix))}
    return sorted(folders)


def check_key(counters: BulkClient, key: ImportKey) -> bool:
    """Return whether a key is already tied to its rows, or exit if it is tied to others.

    This changes nothing. A node ignores the idempotency key of a dry run, so this sends the real
    request, but dates it long ago. A node that knows the key responds as it would to any retry, and
    a node that does not refuses the request as too old.
    """
    is_tied = False
    for folder in key.folders:
        try:
            is_tied |= send_tie(counters, key, folder, key_time=LONG_AGO).replayed
        except CounterError as error:
            if find_last_problem(error) != Problem.KEY_TOO_OLD:
                raise
    return is_tied


def tie_key(counters: BulkClient, key: ImportKey) -> None:
    """Tie a key to its rows in a way that survives a crash, or exit if it is tied to others."""
    for folder in key.folders:
        send_tie(counters, key, folder)
    if counters.transport.written_name:
        wait_for_copy(counters, counters.transport.written_name)
    else:
        warn("without a token, --key protects only a second run that has exactly the same rows")


def send_tie(counters: BulkClient, key: ImportKey, folder: str, **options: Any) -> Receipt:
    row = Row(f"{folder}import/{key.rows_hash}", None, 0)
    idempotency_key = f"import/{hash_values(key.name, folder)}"
    try:
        return counters.write_rows([row], key=idempotency_key, key_ttl=key.ttl_s, **options)
    except CounterError as error:
        if find_last_problem(error) == Problem.KEY_REUSED:
            fail_because_key_is_taken(key)
        raise


def find_last_problem(error: CounterError) -> str:
    """Return the problem type of a write's last attempt, even if an earlier one has timed out."""
    return error.__cause__.type if isinstance(error.__cause__, CounterError) else error.type


def fail_because_key_is_taken(key: ImportKey) -> NoReturn:
    fail(
        ExitStatus.REFUSED,
        f"the key {shlex.quote(key.name)} belongs to an earlier import of other rows, which have"
        " counted, unless that import was stopped; running it again with its own rows finishes it",
        f"{NOTHING_IMPORTED}; with a new key, any rows that both files have would count twice",
        "to correct the earlier import, use a new key for a file of only the differences",
    )
