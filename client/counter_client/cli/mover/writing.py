"""Checks and sends the batches of `counter move`."""

from json.encoder import encode_basestring_ascii

from ...errors import Refused
from ...problems import Problem
from ...values import MAX_BATCH_BYTES, MAX_BATCH_ROWS, Row, split_batches
from ..bulk.client import BulkClient
from ..output import excerpt
from .reading import Move

# A row's share of a batch without its name, as in `"": [["2026-11-03T10:00:00+01:00", -5]], `.
MAX_ROW_BYTES = 64
LONG_AGO = "1970-01-01T00:00:00Z"

# These replace a node's own advice, which is to delete counters or to leave out windows. In the
# middle of a move, OLD and NEW each have a part of the counts, so following it would lose some.
EXPLANATIONS: dict[str, str] = {
    Problem.WINDOWS_FULL: "a node has no room for a second copy; raise the nodes' --max-windows",
    Problem.COUNTERS_FULL: "a node has no room for a second copy; raise the nodes' --max-counters",
    Problem.WINDOW_EXPIRED: (
        "the nodes do not keep NEW as far back as OLD; raise --keep for NEW or, if they have"
        " already expired those windows under that name, choose another"
    ),
}


def split_moves(moves: list[Move]) -> list[list[Move]]:
    """Split moves into batches. The two rows of a move always share a batch."""

    def count_bytes(move: Move) -> int:
        return len(encode_basestring_ascii(move.old + move.new)) + 2 * MAX_ROW_BYTES

    return list(split_batches(moves, MAX_BATCH_ROWS // 2, MAX_BATCH_BYTES, count_bytes))


def check_moves(counters: BulkClient, batch: list[Move]) -> None:
    """Raise `Refused` if a node would reject a batch now. This writes nothing."""
    # A subtraction needs no check, since its window exists and the token may write it.
    if rejections := counters.check_batch([move.addition for move in batch]).rejected:
        needed = {move.addition for move in drop_expired(counters, batch)}
        for row, reason in rejections:
            if row in needed:
                problem = EXPLANATIONS.get(reason.type) or excerpt(reason)
                raise Refused(f"{excerpt(row.name)}: {problem}")


def find_early_expiries(counters: BulkClient, moves: list[Move]) -> list[Move]:
    """Return a move of each counter whose NEW keeps fewer windows than its OLD."""
    # Any prefix may have a --keep rule of its own, and nodes do not list their rules. But when a
    # node rejects an expired window, it says since when it keeps the windows of that counter.
    early = []
    for batch in split_moves(list({move.old: move for move in moves if move.at}.values())):
        rows = [Row(name, LONG_AGO, 0) for move in batch for name in (move.old, move.new)]
        result = counters.check_batch(rows)
        since = {row.name: LONG_AGO for row in rows}  # A node's timestamps sort as text.
        for (row, _reason), problem in zip(result.rejected, result.fields["rejected"], strict=True):
            since[row.name] = problem.get("since", LONG_AGO)
        early += [move for move in batch if since[move.new] > since[move.old]]
    return early


def drop_expired(counters: BulkClient, batch: list[Move]) -> list[Move]:
    """Return a batch without the windows that the current node no longer keeps for OLD."""
    rejections = counters.check_batch([move.subtraction for move in batch]).rejected
    expired = {row for row, reason in rejections if reason.type == Problem.WINDOW_EXPIRED}
    return [move for move in batch if move.subtraction not in expired]


def send_moves(counters: BulkClient, batch: list[Move]) -> int:
    """Move a batch atomically, except for windows that have just expired. Return how many moved."""
    try:
        counters.send_batch([row for move in batch for row in (move.subtraction, move.addition)])
    except Refused as error:
        if error.type == Problem.WINDOW_EXPIRED:
            remaining = drop_expired(counters, batch)
            if remaining != batch:  # Otherwise, the window has expired only for NEW.
                return send_moves(counters, remaining) if remaining else 0
        if error.type in EXPLANATIONS:
            raise Refused(EXPLANATIONS[error.type]) from error
        raise
    return len(batch)
