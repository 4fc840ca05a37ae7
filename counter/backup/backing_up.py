"""The subcommand `backup`, which copies the data file of a node that may be running.

    counter-server backup backup.db --data counts.db

copying.py makes and verifies the copy. This module writes it to a file or to standard output, and
warns if it may lack some of the cluster's writes.
"""

import os
import shutil
import stat
import sys
import time
from contextlib import suppress

from counter.backup import copying, steps
from counter.config import Config
from counter.disk import database, datafile, locking
from counter.disk.diagnosis import explain_errors
from counter.disk.file_format import Meta
from counter.errors import ConfigError
from counter.process.progress import Tracker, report_progress

# Even an idle node saves once per interval, so an older file suggests that saving has stopped.
MAX_AGE_S = 3 * datafile.REFRESH_INTERVAL_S


def back_up(config: Config, destination: str) -> bool:
    """Copy --data to a new file or to stdout. Return False if the backup may lack some writes.

    Raises:
        DataFileError: --data is unusable, or the destination exists or cannot be written.
        ConfigError: --data is not given or is of another version, or the output would be garbled.
    """
    path = steps.require_data(config)
    started_at = time.time()
    with explain_errors(f"{path} or its lock file"):
        is_in_use = locking.is_locked(path)

    with report_progress(steps.say) as tracker:
        if destination == copying.STANDARD_STREAM:
            meta = _print_backup(path, tracker)
        else:
            meta = copying.back_up(path, destination, tracker)

    warnings = list_warnings(meta, is_in_use=is_in_use, now=started_at)
    steps.say(f"backed up the counts that were saved at {steps.format_time(meta)}")
    if warnings:
        steps.say(
            "keep this backup, but make another once GET /peers shows every peer in sync,"
            " or `counter status` passes"
        )
        steps.say(f"the backup is usable, but may lack writes: {'; '.join(warnings)}")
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
    with steps.open_standard_output() as output:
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
