"""The steps that backup, restore and export share: reading a backup, and printing."""

import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import BinaryIO

from counter.backup import copying
from counter.cluster.cluster import Cluster
from counter.config import Config
from counter.crdt.table import new_id
from counter.disk import database, verifying
from counter.disk.diagnosis import explain_errors
from counter.disk.file_format import Meta
from counter.errors import ConfigError, DamagedFile, DataFileError
from counter.node.keep_rules import RuleKeeper
from counter.process.clock import Clock
from counter.process.progress import Tracker
from counter.store.store import Store


@contextmanager
def copy_backup(
    source: str, tracker: Tracker, *, beside: str | None
) -> Iterator[tuple[Path, Meta]]:
    """Wrap copying.scratch_copy() with advice for a damaged backup."""
    with ExitStack() as stack:
        try:
            scratch_copy = copying.scratch_copy(source, tracker, beside=beside)
            copy_and_meta = stack.enter_context(scratch_copy)
        except DamagedFile as error:
            advice = "if it is an incomplete copy, fetch it again, and otherwise use another backup"
            raise DataFileError(f"{error.problem}; {advice}") from error
        yield copy_and_meta


def load(copy: Path, meta: Meta, config: Config, tracker: Tracker) -> tuple[Store, RuleKeeper]:
    """Load a file's counts and --keep rules into memory, as a node with these options would."""
    node_id = new_id()
    store = Store(config, node_id, new_salt=new_id)
    with explain_errors("the backup"), database.connect(str(copy)) as db:
        store.merge(verifying.read_delta(db, meta, tracker))
    rule_keeper = RuleKeeper(config, store, Cluster(config, node_id, Clock()))
    rule_keeper.restore(tuple(meta.keep))
    return store, rule_keeper


def say(message: str) -> None:
    """Print a line on standard error, since standard output may carry a backup or an export."""
    if sys.stderr is not None:  # If it is closed, print() would use standard output instead.
        print(message, file=sys.stderr)


def require_data(config: Config) -> str:
    """Return --data, or raise ConfigError if it is not given."""
    if config.data is None:
        raise ConfigError("name the node's data file with --data or COUNTER_DATA")
    return config.data


def open_standard_output() -> BinaryIO:
    """Open stdout with a buffer. An unbuffered write to a full disk could be silently cut short."""
    if sys.stdout is None:
        raise ConfigError("standard output is closed")
    return open(sys.stdout.fileno(), "wb", closefd=False)


def format_time(meta: Meta) -> str:
    """Return the time of a file's last save in UTC, such as 2027-01-03T12:00:00Z."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(meta.clock_time or meta.saved_at))
