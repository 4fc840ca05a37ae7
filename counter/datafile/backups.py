"""The `backup` and `restore` commands.

    counter_server.py backup --data FILE > backup.jsonl
    counter_server.py restore --data FILE backup.jsonl

A backup is in JSON Lines: a header, the changes, and a trailer that says how many there are.
Restoring merges the changes, so it is safe to restore an old backup, or the same one twice.
"""

import codecs
import contextlib
import hashlib
import json
import os
import sys
from collections.abc import Iterable, Iterator

from counter.config import Parser
from counter.crdt.changes import MAX_AMOUNT, Delta
from counter.crdt.encoding import decode_change
from counter.crdt.identifiers import new_replica
from counter.crdt.series import NamedCounter, Series
from counter.datafile.database import DataFile, DataFileError, explain_errors, lock_data_file
from counter.store import CounterStore
from counter.system.files import describe, open_file

FORMAT = 2


def run_transfer(command: str, arguments: list[str]) -> None:
    """Run `backup` or `restore` with its command-line arguments.

    Raises:
        ValueError: An argument or the backup is invalid.
        DataFileError, OSError, sqlite3.Error: A file cannot be used.
    """
    parser = Parser(prog=f"counter_server.py {command}", allow_abbrev=False)
    parser.add_argument("--data", required=True, metavar="FILE", help="the data file")
    if command == "backup":
        write_backup(parser.parse_args(arguments).data)
        return
    parser.add_argument(
        "--cluster", default="counter", metavar="NAME", help="the data file's cluster name"
    )
    parser.add_argument(
        "--values",
        action="store_true",
        help="keep only the current values, to start a new cluster with a compact file",
    )
    parser.add_argument("--dry-run", action="store_true", help="only verify the backups")
    parser.add_argument(
        "backups", nargs="*", metavar="BACKUP", help="output of `backup` (default: stdin)"
    )
    options = parser.parse_args(arguments)

    # Read everything first, so that an invalid backup does not create a data file.
    store = CounterStore()
    cluster = None if options.values else options.cluster
    for path in options.backups or ["-"]:
        if path == "-":
            load_backup(store, "the input", sys.stdin.buffer, cluster)
        else:
            with open_file(path) as file:
                load_backup(store, path, file, cluster)
    if options.dry_run:
        print("the backup is valid")
        return
    restore(store, options.data, options.cluster, options.values)
    print("the backup was restored")


def write_backup(path: str) -> None:
    """Write a backup of a data file to stdout. A node may be using the file."""
    if not os.path.exists(path):
        raise DataFileError(f"{path} does not exist; give --data a node's data file")
    with contextlib.closing(DataFile(path, cluster=None)) as file:
        try:
            print(json.dumps({"format": FORMAT, "cluster": file.cluster}))
            count = 0
            for change in file.changes():
                print(json.dumps(change))
                count += 1
            print(json.dumps({"end": True, "changes": count}), flush=True)
        except BrokenPipeError:
            # The reader has gone, as in `backup | head`. Redirect stdout, or Python would report
            # the same error when it flushes at exit.
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def load_backup(
    store: CounterStore, name: str, lines: Iterator[bytes], cluster: str | None
) -> None:
    """Merge a backup into a store. `name` is what error messages call it.

    Raises:
        ValueError: The backup is malformed or truncated, or `cluster` is given and differs.
    """
    first = next(lines, b"").removeprefix(codecs.BOM_UTF8)
    if not first.startswith(b'{"format"'):
        raise ValueError(
            f"{name} is not a backup: it {describe(first) or 'looks like text'};"
            " restore takes the output of `counter_server.py backup --data FILE`"
        )
    with _explain_damage(name, line_number=1):
        header = json.loads(first)
    if header["format"] != FORMAT:
        raise ValueError(
            f"{name} has format {header['format']!r}; restore it with the version that wrote it"
        )
    if cluster not in (None, header.get("cluster")):
        raise ValueError(
            f"{name} is a backup of cluster {header.get('cluster')!r}, not {cluster!r};"
            " use --cluster or --values"
        )
    for count, line in enumerate(lines):
        with _explain_damage(name, line_number=count + 2):
            fields = json.loads(line)
            if isinstance(fields, dict) and fields.get("end"):
                break
            store.merge(decode_change(fields))
    else:
        raise ValueError(f"{name} is truncated; copy it again, or use another backup")
    if fields.get("changes", count) != count:  # version 2.1 did not write the number
        raise ValueError(f"{name} has missing or extra lines; use another copy")
    if any(line.strip() for line in lines):
        raise ValueError(f"{name} continues after its end; pass several backups as separate files")


@contextlib.contextmanager
def _explain_damage(name: str, line_number: int) -> Iterator[None]:
    try:
        yield
    except (ValueError, RecursionError):
        raise ValueError(
            f"{name} is damaged or truncated at line {line_number};"
            " copy it again, or use another backup"
        ) from None


def restore(backup: CounterStore, path: str, cluster: str, only_values: bool) -> None:
    """Merge a backup into a data file in one transaction, creating the file if necessary."""
    with (
        lock_data_file(path),
        contextlib.closing(DataFile(path, cluster)) as file,
        explain_errors(path),
    ):
        if not only_values:
            for change in file.changes():
                backup.merge(change)
            _, changes, _ = backup.checkpoints.take(file.vector, log_position=0)
            file.save(changes)
        elif file.vector:
            raise DataFileError(f"{path} already has counts; --values needs a new file", status=3)
        elif values := stored_values(backup.copy_counters()):
            file.save([delta_from_values(values)])


def stored_values(counters: Iterable[NamedCounter]) -> dict[str, int]:
    """Return the value of every plain counter and every window, by stored name."""
    values: dict[str, int] = {}
    for name, counter in counters:
        if isinstance(counter, Series):
            values.update(zip(counter.names, counter.counts, strict=True))
        else:
            values[name] = counter
    return values


def delta_from_values(values: dict[str, int]) -> Delta:
    """Return a delta that increments each counter by its value.

    The replica id is a hash of the values, so restoring them on several nodes counts once.
    """
    digest = hashlib.sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()
    replica = new_replica(lambda bits: int(digest, 16) % 2**bits)
    entries = {}
    sequence = 0
    for name, value in sorted(values.items()):
        sequence += 1 + abs(value) // MAX_AMOUNT  # one increment adds at most MAX_AMOUNT
        entries[name] = (sequence, value)
    return Delta(replica, 0, sequence, sequence, entries, records=[], resets={})
