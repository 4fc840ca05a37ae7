"""Checks and sends the batches of `counter move`."""

import json
from collections.abc import Iterator
from functools import cache

from ...errors import Refused
from ...problems import Problem
from ...values import MAX_BATCH_ROWS, AnyRow, Rejection, split_batches
from ..bulk import BulkClient
from ..output import show_progress
from ..transfer import check_batch, send_batch
from .reading import Move

# A row's share of a batch without its name, as in `: [["2026-11-03T10:00:00+01:00", -5]], `.
MAX_ROW_BYTES = 64


def split_moves(moves: list[Move]) -> Iterator[list[Move]]:
    """Split moves into batches. The two rows of a move always share a batch."""

    @cache
    def count_bytes(name: str) -> int:
        return len(json.dumps(name)) + MAX_ROW_BYTES

    return split_batches(
        moves, MAX_BATCH_ROWS // 2, lambda move: count_bytes(move.old) + count_bytes(move.new)
    )


def find_rejection(counters: BulkClient, moves: list[Move]) -> Rejection | None:
    """Return the first row that a node would reject now, if any, without writing anything."""
    with show_progress(f"Checking {len(moves):,} windows", len(moves)) as advance:
        for batch in split_moves(moves):
            # A subtraction needs no check, since its window exists and the token may write it.
            additions: list[AnyRow] = [move.addition for move in batch]
            if rejections := check_batch(counters, additions, replace=False):
                needed = {move.addition for move in drop_expired(counters, batch)}
                for row, reason in rejections:
                    if row in needed:
                        return row, reason
            advance(len(batch))
    return None


def drop_expired(counters: BulkClient, batch: list[Move]) -> list[Move]:
    """Return a batch without the windows that the current node no longer keeps for OLD."""
    rejections = check_batch(counters, [move.subtraction for move in batch], replace=False)
    expired = {row for row, reason in rejections if reason.type == Problem.WINDOW_EXPIRED}
    return [move for move in batch if move.subtraction not in expired]


def send_moves(counters: BulkClient, batch: list[Move]) -> int:
    """Move a batch atomically, except for windows that have just expired. Return how many moved."""
    while batch:
        rows: list[AnyRow] = [row for move in batch for row in (move.subtraction, move.addition)]
        try:
            send_batch(counters, rows, atomic=True)
            break
        except Refused as error:
            if error.type != Problem.WINDOW_EXPIRED:
                raise
            remaining = drop_expired(counters, batch)
            if remaining == batch:  # The window has expired only for NEW.
                raise
            batch = remaining
    return len(batch)
