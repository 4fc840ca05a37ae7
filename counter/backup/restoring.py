"""The subcommand `restore`, which replaces the data file of a stopped node with a backup.

    counter-server restore backup.db --data counts.db

To roll back a cluster, stop all nodes, restore the same backup on each, and start them again. Every
node then starts with the counts, so none can report ready while it is still empty.

copying.py copies, verifies and installs the backup. This module adds the checks around that: a
restore refuses to proceed if the node would reject the backup, or would delete some of its history
because of a shorter retention (--keep).
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from counter.backup import copying, steps
from counter.config import Config
from counter.disk import locking, saved_options, sidecars
from counter.disk.diagnosis import explain_errors
from counter.disk.file_format import Meta
from counter.errors import ConfigError, DataFileError
from counter.model.names import suffix_of
from counter.model.retention import Rule, windows_to_keep
from counter.node.keep_rules import RuleKeeper
from counter.process import paths
from counter.process.progress import Tracker, report_progress
from counter.store.store import Store


def restore(config: Config, source: str) -> None:
    """Replace --data with a backup, and keep the old file. A failed check leaves counts intact.

    Raises:
        DataFileError: A node is using --data, or the backup is damaged or empty.
        ConfigError: A node with these options would refuse the backup, or delete its windows.
    """
    path = steps.require_data(config)
    with explain_errors(path):
        _check_paths(source, path)
    with explain_errors(path), locking.lock(path), report_progress(steps.say) as tracker:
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
    path = steps.require_data(config)
    with explain_errors(path), report_progress(steps.say) as tracker:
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
    with steps.copy_backup(source, tracker, beside=path) as (copy, meta):
        saved_options.check("the backup", meta, config)
        store, rule_keeper = steps.load(copy, meta, config, tracker)
        counters = store.usage().counters
        if counters == 0:
            raise DataFileError("the backup has no counters; use another backup")
        if shortened := rule_keeper.list_shortened(tuple(meta.keep), store.cutoffs.policy):
            raise ConfigError(
                f"--keep would delete windows of {shortened[0]} that the backup keeps;"
                " leave out --confirm-keep until you have checked the restored counts"
            )
        _check_rules_of_peers(meta, store, rule_keeper)
        saved_at = steps.format_time(meta)
        yield copy, f"the counts that were saved at {saved_at} (counters: {counters:,})"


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
