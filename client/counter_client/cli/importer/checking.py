"""Asks the nodes about an import's rows, without changing anything."""

import contextlib
from collections.abc import Iterable, Iterator
from http import HTTPStatus
from typing import NoReturn

from ...client import Counters
from ...errors import CounterError, Refused
from ...names import MAX_NAME_BYTES, common_prefix, strip_window
from ...values import AnyRow, Rejection
from ..base import describe_outage, describe_refusal
from ..output import NOTHING_IMPORTED, ExitStatus, fail, show_progress
from ..transfer import check_batch
from .key import ImportKey


@contextlib.contextmanager
def before_writing(remedy: str) -> Iterator[None]:
    """If the block fails or is interrupted, exit with a status that means that nothing counted.

    Args:
        remedy: How to finish the import, such as "run the same command again".
    """
    advice = f"{NOTHING_IMPORTED}; to import the rows, {remedy}"
    try:
        yield
    except Refused as error:
        fail(ExitStatus.REFUSED, describe_refusal(error), advice)
    except CounterError as error:
        fail(ExitStatus.UNREACHABLE, *describe_outage(error), advice)
    except KeyboardInterrupt:
        fail(ExitStatus.INTERRUPTED, advice)


def find_existing_counters(
    counters: Counters, rows: Iterable[AnyRow], *, fresh: bool = True
) -> list[str]:
    """Return the names of the cluster's counters that appear in the rows, with any window."""
    base_names = {strip_window(row.name) for row in rows}
    if not base_names:
        return []

    def search(prefix: str) -> list[str]:
        candidates = counters.counts(prefix, fresh=fresh)
        return [name for name, _count in candidates if strip_window(name) in base_names]

    try:
        return search(common_prefix(base_names)[:MAX_NAME_BYTES])
    except Refused as error:
        if error.status != HTTPStatus.BAD_REQUEST:
            raise
        # A node refuses a prefix that only invalid names have. Go on, so that each row is listed.
        return search("")


def fail_because_counters_exist(names: list[str], key: ImportKey, *, is_rerun: bool) -> NoReturn:
    """Exit with advice. `is_rerun` says that an earlier run has used the key for the same rows."""
    problem = f"counters that exist already: {len(names):,}, such as {names[0]}"
    if is_rerun:
        fail(
            ExitStatus.REFUSED,
            problem,
            f"{NOTHING_IMPORTED}, but an earlier run has imported some or all of these rows",
            f"to add any that are missing, run the same command with {key.options}",
        )
    fail(
        ExitStatus.REFUSED,
        problem,
        f"{NOTHING_IMPORTED}; to add to those counters, run the same command with {key.options}",
        "that would count twice any rows that you have imported before, even from a file that has"
        " changed since; to correct such a file, add a file of only the differences",
        "or use --set to replace the file's windows, which erases any counts from other sources",
    )


def find_rejections(
    counters: Counters, row_batches: list[list[AnyRow]], *, replace: bool
) -> list[Rejection]:
    """Return the rows that the nodes would reject. `replace` is the option --set."""
    row_count = sum(map(len, row_batches))
    rejections = []
    with show_progress(f"Checking {row_count:,} rows", row_count) as advance:
        for batch in row_batches:
            rejections += check_batch(counters, batch, replace=replace)
            advance(len(batch))
    return rejections
