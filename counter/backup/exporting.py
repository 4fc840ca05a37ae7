"""The subcommand `export`, which prints the counts in a backup or a data file as CSV.

    counter-server export backup.db views/

It loads the file into memory as a node would, and formats the rows as the API's export does.
"""

import os
import time
from pathlib import Path

from counter.api.reports import export
from counter.backup import steps
from counter.config import Config
from counter.errors import ConfigError, Invalid
from counter.model.names import normalize_prefix
from counter.model.windows import MAX_TIME, Calendar
from counter.process.progress import Tracker, report_progress
from counter.store.store import Store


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
    with report_progress(steps.say) as tracker:
        with steps.copy_backup(source, tracker, beside=beside) as (copy, meta):
            _require_time_zone(meta.time_zone)
            store, _ = steps.load(copy, meta, Config(time_zone=meta.time_zone), tracker)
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
    with steps.open_standard_output() as output:
        output.writelines(text.encode() for text in texts)


def _can_write_beside(path: str) -> bool:
    return os.access(Path(os.path.realpath(path)).parent, os.W_OK)


def _require_time_zone(zone: str) -> None:
    try:
        Calendar(zone)
    except ValueError:
        raise ConfigError(f"the file needs the time zone {zone}; run: pip install tzdata") from None
