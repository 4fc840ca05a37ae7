"""Finds the counters that were erased after an earlier run of an import had added to them.

A node *replays* a batch whose idempotency key it knows: it reports success, and adds nothing. That
is what a rerun wants, unless the user has deleted the counters in order to load them again.

But a counter also disappears when it is reset to 0, which applications do at any time, and traffic
recreates a deleted one. So whether a single counter exists proves nothing. A rerun is refused only
if all of the file's counters are gone. Otherwise it adds the missing batches, and summary.py lists
the counters that it has found missing.
"""

from ...errors import Refused
from ...problems import Problem
from ...values import AnyRow
from ..bulk.client import BulkClient
from ..output import Stop


def find_missing_counters(counters: BulkClient, names: set[str]) -> set[str]:
    """Return those of the names that no counter has, as far as the caller may find out."""
    # A batch is often sent twice because a node has failed, and a fresh read then fails until the
    # cluster gives up on that node. So try an ordinary read first.
    try:
        missing = names.difference(counters.find_existing(names, fresh=False))
        return missing.difference(counters.find_existing(missing, fresh="active"))
    except Refused as error:
        if error.type == Problem.TOKEN_MISSING:  # An anonymous caller may not list counters.
            return set()
        raise


def refuse_if_all_are_missing(counters: BulkClient, row_batches: list[list[AnyRow]]) -> None:
    """Stop if none of the file's counters exists, although a node has replayed its first rows."""
    names = {row.name for batch in row_batches for row in batch}
    if find_missing_counters(counters, names) == names:
        raise Stop(
            "an earlier run imported these rows, and their counters were reset or deleted since",
            "to load the rows again, use --add with a new --key",
        )
