"""The subcommands backup, restore and export. They work on files, and never contact a node.

    counter-server backup backup.db --data counts.db     while the node is running
    counter-server restore backup.db --data counts.db    while the node is stopped
    counter-server export backup.db views/

To roll back a cluster, stop all nodes, restore the same backup on each, and start them again. Every
node then starts with the counts, so none can report ready while it is still empty.

copying.py copies and verifies the files. This module adds the checks around that: a backup
warns if it may be incomplete, and a restore refuses to proceed if the node would reject the backup,
or would delete some of its history because of a shorter retention (--keep).
"""

import os
import shutil
import stat
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from counter.api.reports import export
from counter.backup import copying
from counter.cluster.cluster import Cluster
from counter.config import Config
from counter.crdt.table import new_id
from counter.disk import (
    database,
    datafile,
    locking,
    saved_options,
    sidecars,
    verifying,
)
from counter.disk.diagnosis import explain_errors
from counter.disk.file_format import Meta
from counter.errors import ConfigError, DamagedFile, DataFileError, Invalid
from counter.model.names import normalize_prefix, suffix_of
from counter.model.retention import Rule, windows_to_keep
from counter.model.windows import MAX_TIME, Calendar
from counter.node.keep_rules import RuleKeeper
from counter.process import paths
from counter.process.clock import Clock
from counter.process.progress import Tracker, report_progress
from counter.store.store import Store

# Even an idle node saves once per interval, so an older file suggests that saving has stopped.
MAX_AGE_S = 3 * datafile.REFRESH_INTERVAL_S


# Backup


def back_up(config: Config, destination: str) -> bool:
    """Copy --data to a new file or to stdout. Return False if the backup may lack some writes.

    Raises:
        DataFileError: --data is unusable, or the destination exists or cannot be written.
        ConfigError: --data is not given or is of another version, or the output would be garbled.
    """
    path = _require_data(config)
    started_at = time.time()
    with explain_errors(f"{path} or its lock file"):
        is_in_use = locking.is_locked(path)

    with report_progress(_say) as tracker:
        if destination == copying.STANDARD_STREAM:
            meta = _print_backup(path, tracker)
        else:
            meta = copying.back_up(path, destination, tracker)

    warnings = list_warnings(meta, is_in_use=is_in_use, now=started_at)
    _say(f"backed up the counts that were saved at {_format_time(meta)}")
    if warnings:
        _say(
            "keep this backup, but make another once GET /peers shows every peer in sync,"
            " or `counter status` passes"
        )
        _say(f"the backup is usable, but may lack writes: {'; '.join(warnings)}")
    return not warnings


def list_warnings(meta: Meta, *, is_in_use: bool, now: float) -> list[str]:
    """Return the reasons to suspect that a data file lacks some of the cluster's writes.

    Args:
        meta: The file's metadata, including the node's own warnings, such as about a dead peer.
        is_in_use: Whether a node holds the file's lock.
        now: The Unix time at which the backup began.
    """
    warnings = list(meta.warnings)
    if not meta.vector:
        warnings.append("it has no counts at all")
    if not is_in_use:
        warnings.append("no running node is using the data file")
    elif meta.clock_time and abs(now - meta.clock_time) > MAX_AGE_S:
        warnings.append("the node had not saved for three minutes, so saving has stopped")
    return warnings


def _print_backup(path: str, tracker: Tracker) -> Meta:
    """Write a verified copy of the data file to stdout, and return the copy's metadata."""
    with _open_standard_output() as output:
        if output.isatty():
            raise ConfigError(
                "a terminal would garble the backup; redirect it, and use no -t in Docker"
            )
        # Detect 2>&1, except on Windows, where any two pipes look like the same file.
        if sys.platform != "win32" and os.path.sameopenfile(output.fileno(), sys.stderr.fileno()):
            raise ConfigError("messages would garble the backup; leave out 2>&1")

        is_regular_file = stat.S_ISREG(os.fstat(output.fileno()).st_mode)
        if is_regular_file and sys.platform != "win32":
            # The shell has created the file, usually readable by all. This fails if the file is
            # another user's, or its file system has no modes, but the backup is still worth having.
            with suppress(OSError):
                os.fchmod(output.fileno(), database.PRIVATE_MODE)

        with (
            copying.scratch_copy(path, tracker, beside=path) as (copy, meta),
            copy.open("rb") as file,
        ):
            tracker.begin("writing the backup")
            shutil.copyfileobj(file, output)
        if is_regular_file:  # A pipe cannot be fsynced.
            output.flush()
            os.fsync(output.fileno())
    return meta


# Restore


def restore(config: Config, source: str) -> None:
    """Replace --data with a backup, and keep the old file. A failed check leaves counts intact.

    Raises:
        DataFileError: A node is using --data, or the backup is damaged or empty.
        ConfigError: A node with these options would refuse the backup, or delete its windows.
    """
    path = _require_data(config)
    with explain_errors(path):
        _check_paths(source, path)
    with explain_errors(path), locking.lock(path), report_progress(_say) as tracker:
        with _check_backup(config, source, path, tracker) as (copy, description):
            tracker.begin(f"replacing {path}")
            old_file = copying.install(copy, path)

    print(f"restored {description}")
    print("to repair only this node, start it with --peers, and it catches up from the others")
    print(
        "to roll back the cluster, which loses every write since the backup, restore the same"
        " backup on every other node before you start any"
    )
    if old_file is None:
        print(f"there was no {os.path.abspath(path)}, so check that this is the node's --data")
    else:
        print(
            "once you have checked the counts, delete the folders before-restore-*, because erasing"
            " a customer does not reach them"
        )
        print(f"the previous data file has been kept as: {old_file}")


def check_restore(config: Config, source: str) -> None:
    """Do a dry run of restore(). It does not lock the data file, so the node may be running."""
    path = _require_data(config)
    with explain_errors(path), report_progress(_say) as tracker:
        _check_paths(source, path)
        with _check_backup(config, source, path, tracker) as (_, description):
            print(f"the backup can be restored, and has {description}")


def _check_paths(source: str, path: str) -> None:
    """Raise an error if --data is unusable, or seems to have been confused with the backup."""
    locking.require_file_name(path)
    copying.refuse_root(path)
    if source == copying.STANDARD_STREAM:
        return
    if os.path.realpath(source) == os.path.realpath(path):
        raise ConfigError(f"{path} is both the backup and --data; name the backup first")

    # A node leaves a lock file beside its data file, whereas a backup has none. If only the source
    # has one, the arguments are probably swapped, and the restore would replace the backup.
    with explain_errors(source):
        source_has_lock = paths.exists(sidecars.beside(source, "lock"))
    if source_has_lock and paths.exists(path) and not paths.exists(sidecars.beside(path, "lock")):
        raise ConfigError(
            f"a node has used {source}, but none has used {path}, so the two look swapped;"
            f" if they are not, move {path} aside"
        )


@contextmanager
def _check_backup(
    config: Config, source: str, path: str, tracker: Tracker
) -> Iterator[tuple[Path, str]]:
    """Check a temporary copy of a backup against `config`. Yield its path and a description."""
    with _copy(source, tracker, beside=path) as (copy, meta):
        saved_options.check("the backup", meta, config)
        store, rule_keeper = _load(copy, meta, config, tracker)
        counters = store.usage().counters
        if counters == 0:
            raise DataFileError("the backup has no counters; use another backup")
        if shortened := rule_keeper.list_shortened(tuple(meta.keep), store.cutoffs.policy):
            raise ConfigError(
                f"--keep would delete windows of {shortened[0]} that the backup keeps;"
                " leave out --confirm-keep until you have checked the restored counts"
            )
        _check_rules_of_peers(meta, store, rule_keeper)
        yield copy, f"the counts that were saved at {_format_time(meta)} (counters: {counters:,})"


def _check_rules_of_peers(meta: Meta, store: Store, rule_keeper: RuleKeeper) -> None:
    """Raise ConfigError if the restored node would keep less history than one of its old peers.

    A cluster retains windows according to the longest --keep of any node. But a restore gives every
    node the rules of the one that was backed up, so windows that only a peer's longer rule had
    protected would be deleted.
    """
    policy = store.cutoffs.policy
    for theirs in {tuple(member.keep) for member in meta.members if not member.has_left}:
        if shortened := rule_keeper.list_shortened(theirs, policy):
            counter, suffix = shortened[0], suffix_of(shortened[0])
            windows = windows_to_keep(theirs, counter, suffix)
            # Suggest a rule that will take effect. The longest matching prefix wins, so reuse it.
            rules = [rule for rule in map(Rule.parse, policy) if rule.suffix.width == suffix.width]
            prefixes = [rule.prefix for rule in rules if counter.startswith(rule.prefix)]
            prefix = max(prefixes, key=len, default="")
            raise ConfigError(
                f"the nodes differed in --keep, and another one kept {windows} windows of"
                f" {counter}; give every node --keep {prefix}@{suffix.text}={windows},"
                " or add that rule to COUNTER_KEEP"
            )


# Export


def print_csv(config: Config, source: str, prefix: str) -> None:
    """Print the counters in a backup or a data file, in the format of `counter export`.

    Retention is applied as of the file's last save, so an old backup still shows its old windows.

    Raises:
        DataFileError: The file is missing or damaged.
        ConfigError: This machine lacks the file's time zone.
        Invalid: No name can have the prefix, or it seems to be meant as the output file's name.
    """
    prefix = normalize_prefix(prefix)
    # Load from a copy: a node cannot save while its file is being read, and copying is far faster
    # than loading. The copy goes beside --data if that folder is writable, or else to TMPDIR.
    beside = config.data if config.data and _can_write_beside(config.data) else None
    with report_progress(_say) as tracker:
        with _copy(source, tracker, beside=beside) as (copy, meta):
            _require_time_zone(meta.time_zone)
            store, _ = _load(copy, meta, Config(time_zone=meta.time_zone), tracker)
        _print_counts(store, prefix, min(time.time(), meta.saved_at), tracker)


def _print_counts(store: Store, prefix: str, as_of: float, tracker: Tracker) -> None:
    snapshots = store.snapshots.take_together(store.list_counters(prefix), as_of)
    if not snapshots and prefix.lower().endswith(".csv") and os.path.isdir(Path(prefix).parent):
        raise Invalid("no counter has this PREFIX; to write a file, put > before its name")
    for snapshot in snapshots:  # Include future windows, as an export from a running node does.
        snapshot.windows = range(snapshot.windows.start, MAX_TIME)
    has_estimates = any(snapshot.suffix.kind.has_estimates for snapshot in snapshots)
    tracked = tracker.track("printing the counts", snapshots, len(snapshots))
    texts = export.format_rows(tracked, store.calendar, has_exact_column=has_estimates)
    with _open_standard_output() as output:
        output.writelines(text.encode() for text in texts)


def _can_write_beside(path: str) -> bool:
    return os.access(Path(os.path.realpath(path)).parent, os.W_OK)


def _require_time_zone(zone: str) -> None:
    try:
        Calendar(zone)
    except ValueError:
        raise ConfigError(f"the file needs the time zone {zone}; run: pip install tzdata") from None


# Steps that the commands share


@contextmanager
def _copy(source: str, tracker: Tracker, *, beside: str | None) -> Iterator[tuple[Path, Meta]]:
    """Wrap copying.scratch_copy() with advice for a damaged backup."""
    with ExitStack() as stack:
        try:
            scratch_copy = copying.scratch_copy(source, tracker, beside=beside)
            copy_and_meta = stack.enter_context(scratch_copy)
        except DamagedFile as error:
            advice = "if it is an incomplete copy, fetch it again, and otherwise use another backup"
            raise DataFileError(f"{error.problem}; {advice}") from error
        yield copy_and_meta


def _load(copy: Path, meta: Meta, config: Config, tracker: Tracker) -> tuple[Store, RuleKeeper]:
    """Load a file's counts and --keep rules into memory, as a node with these options would."""
    node_id = new_id()
    store = Store(config, node_id, new_salt=new_id)
    with explain_errors("the backup"), database.connect(str(copy)) as db:
        store.merge(verifying.read_delta(db, meta, tracker))
    rule_keeper = RuleKeeper(config, store, Cluster(config, node_id, Clock()))
    rule_keeper.restore(tuple(meta.keep))
    return store, rule_keeper


def _say(message: str) -> None:
    """Print a line on standard error, since standard output may carry a backup or an export."""
    if sys.stderr is not None:  # If it is closed, print() would use standard output instead.
        print(message, file=sys.stderr)


def _require_data(config: Config) -> str:
    if config.data is None:
        raise ConfigError("name the node's data file with --data or COUNTER_DATA")
    return config.data


def _open_standard_output() -> BinaryIO:
    """Open stdout with a buffer. An unbuffered write to a full disk could be silently cut short."""
    if sys.stdout is None:
        raise ConfigError("standard output is closed")
    return open(sys.stdout.fileno(), "wb", closefd=False)


def _format_time(meta: Meta) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(meta.clock_time or meta.saved_at))
