"""The commands backup, restore and export. They work on files, and never contact a node.

A restore replaces the data file of one stopped node. To restore a cluster, stop all nodes, restore
the same backup on each, and start them. No node is then ever ready without the counts.
"""

import shutil
import sys
import time
from pathlib import Path
from typing import BinaryIO

from counter.api import criteria, export
from counter.api.params import Query
from counter.cluster.cluster import Cluster
from counter.cluster.incarnations import OWN_INCARNATION
from counter.config import Config
from counter.crdt.table import new_id
from counter.disk import backups, database, datafile, sidecars
from counter.disk.database import Meta
from counter.errors import ConfigError, DataFileError
from counter.model.windows import MAX_TIME
from counter.node.keep_rules import RuleKeeper
from counter.process.system import Clock
from counter.store.store import Store

MAX_AGE_S = 3 * datafile.MEMBERS_INTERVAL_S  # Even an idle node saves once in each interval.


def back_up(config: Config, destination: str) -> bool:
    """Copy --data to a new file or to standard output. Return False if it may lack writes."""
    path = _require_data(config)
    started_at = time.time()
    with database.explain_errors(path):
        is_in_use = sidecars.is_locked(path)

    if destination == backups.STANDARD_STREAM:
        if sys.stdout.isatty():
            raise ConfigError("a terminal would garble the backup; redirect it, and leave out -t")
        with backups.scratch_copy(path, path) as (copy, meta):
            with copy.open("rb") as file, _open_standard_output() as output:
                shutil.copyfileobj(file, output)
    else:
        meta = backups.back_up(path, destination)

    print(f"backed up the counts that were saved at {_format_time(meta)}", file=sys.stderr)
    doubts = _list_doubts(meta, config, started_at)
    if not is_in_use:
        doubts.append(f"no running node is using {path}")
    for doubt in doubts:
        print(f"the backup may lack writes: {doubt}", file=sys.stderr)
    return not doubts


def _list_doubts(meta: Meta, config: Config, now: float) -> list[str]:
    """Return the signs in a data file that the cluster has writes which the file lacks."""
    doubts = []
    if not meta.vector:
        doubts.append("it has no counts at all")
    if abs(now - meta.saved_at) > MAX_AGE_S:
        doubts.append("a node saves every minute, so saving has stopped or a clock was wrong")

    members = [member for member in meta.members if not member.has_left]
    if any(member.missing_seeds for member in members):
        doubts.append("a node had not reached all of its --peers")
    for member in members:
        if member.address != OWN_INCARNATION and member.silent_s > config.peer_timeout:
            doubts.append(f"{member.address} had been silent for {member.silent_s:.0f} s")
    return doubts


def restore(config: Config, source: str) -> None:
    """Replace --data with a backup, and keep the old file. A refusal changes nothing.

    Raises:
        DataFileError: A node is using --data, or the backup is damaged or empty.
        ConfigError: A node with these options would refuse the backup, or delete its windows.
    """
    path = _require_data(config)
    with sidecars.lock(path), backups.scratch_copy(source, path) as (copy, meta):
        datafile.check_options("the backup", meta, config)
        store, rule_keeper = _load(copy, meta, config)
        if not store.usage().counters:
            raise DataFileError("the backup has no counters")
        if counters := rule_keeper.list_shortened(tuple(meta.keep or ()), store.cutoffs.policy):
            raise ConfigError(
                f"--keep would delete windows of {counters[0]} that the backup keeps;"
                " leave out --confirm-keep until you have checked the restored counts"
            )
        old_file = backups.install(copy, path)

    print(f"restored the counts that were saved at {_format_time(meta)}")
    if old_file:
        print(f"to undo this, stop the node and restore its previous data file: {old_file}")


def print_csv(config: Config, source: str, prefix: str) -> None:
    """Print the counters in a backup or a data file, in the format of `counter export`."""
    prefix = criteria.parse_prefix(Query(prefix=prefix))
    # A node cannot save while its file is being read, and copying is far faster than loading.
    with backups.scratch_copy(source, config.data) as (copy, meta):
        store, _ = _load(copy, meta, Config(time_zone=meta.time_zone))

    snapshots = store.snapshots.take_together(store.list_counters(prefix), now=time.time())
    for snapshot in snapshots:  # Like a node, include future windows.
        snapshot.windows = range(snapshot.windows.start, MAX_TIME)
    has_estimates = any(snapshot.suffix.kind.has_estimates for snapshot in snapshots)
    texts = export.format_rows(snapshots, store.calendar, has_exact_column=has_estimates)
    with _open_standard_output() as output:
        output.writelines(text.encode() for text in texts)


def _load(copy: Path, meta: Meta, config: Config) -> tuple[Store, RuleKeeper]:
    """Load a file's counts and --keep rules, as a node with these options would."""
    node_id = new_id()
    store = Store(config, node_id, new_salt=new_id)
    with database.explain_errors("the backup"), database.connect(str(copy)) as db:
        store.merge(database.read_delta(db, meta))
    rule_keeper = RuleKeeper(config, store, Cluster(config, node_id, Clock()))
    rule_keeper.restore(meta.keep, meta.saved_at)
    return store, rule_keeper


def _require_data(config: Config) -> str:
    if config.data is None:
        raise ConfigError("name the node's data file with --data or COUNTER_DATA")
    return config.data


def _open_standard_output() -> BinaryIO:
    """Return standard output with a buffer, without which a full disk could go unnoticed."""
    return open(sys.stdout.fileno(), "wb", closefd=False)


def _format_time(meta: Meta) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(meta.saved_at))
