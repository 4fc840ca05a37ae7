"""Checks and sends the batches of `counter move`, and waits until every node has them."""

import json
import time
from collections.abc import Iterator
from functools import cache

from ...errors import NotSafeYet, Refused
from ...keys import generate_key
from ...problems import Problem
from ...transport.messages import Request
from ...values import MAX_BATCH_ROWS, AnyRow, Rejection, Row, split_batches
from ..base import KEY_TTL_S
from ..bulk import BulkClient, find_writable_name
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


def wait_for_every_node(counters: BulkClient) -> None:
    """Wait until all nodes have the writes that any node has now.

    A node that lacks a move still has OLD's increments without the subtractions. Deleting OLD there
    would erase only the increments, and leave OLD negative.

    Raises:
        CounterError: A node is unreachable, or has not confirmed its copy in time.
    """
    name = counters.transport.written_name or find_writable_name(counters)
    assert name is not None, "the token may write OLD"

    # The fresh read gathers all writes at one node, and a barrier (see bulk.py) spreads what its
    # node has. The second round is for a client that fails over between the two.
    with show_progress("Waiting for every node"):
        for _round in range(2):
            request = Request("GET", "/counts", query={"name": name})
            node_count = counters.transport.read(request, fresh=True).fields["nodes"]
            send_barrier(counters, name, acks=node_count)


def send_barrier(counters: BulkClient, name: str, *, acks: int) -> None:
    # A request waits only for about a second. With a key, each repeat waits for the same barrier.
    key = generate_key(KEY_TTL_S)
    ends_at = time.monotonic() + counters.deadline
    while not counters.write_rows([Row(name, None, 0)], key=key, acks=acks).confirmed:
        if time.monotonic() > ends_at:
            raise NotSafeYet("not every node has confirmed the writes; see `counter status`")
