"""Finds the counts that the OLD of `counter move` still has."""

import contextlib
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import datetime
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

from ...errors import CounterError, Refused
from ...transport.messages import Request
from ...transport.results import parse_csv
from ...values import Row, Time
from ..bulk import BulkClient
from ..output import excerpt, show_progress
from .renaming import Renaming, is_unique_counter

CALENDAR_UNITS = ("d", "w", "mo")


class Move(NamedTuple):
    """The count of one window, which is to go from the counter `old` to the counter `new`."""

    old: str
    new: str
    at: Time | None
    amount: int

    @property
    def subtraction(self) -> Row:
        return Row(self.old, self.at, -self.amount)

    @property
    def addition(self) -> Row:
        return Row(self.new, self.at, self.amount)


@dataclass
class Contents:
    """What a read has found.

    Attributes:
        moves: A move for each window whose count is not 0.
        unique_names: The unique counters, which cannot be moved.
        existing: Each OLD that has a counter, even if all of its counts are 0.
    """

    moves: list[Move] = field(default_factory=list)
    unique_names: set[str] = field(default_factory=set)
    existing: set[str] = field(default_factory=set)

    def add(self, renaming: Renaming, rows: Iterable[Row]) -> None:
        """Add those rows of an export that belong to a renaming's OLD."""
        # Going counter by counter lets all of a counter's moves share its two names in memory.
        for name, windows in groupby(rows, key=attrgetter("name")):
            if not renaming.covers(name):
                continue
            self.existing.add(renaming.old)
            if is_unique_counter(name):
                self.unique_names.add(name)
                continue
            new_name = renaming.apply(name)
            self.moves += [
                Move(name, new_name, choose_time(name, start), int(count))
                for _name, start, count in windows
                if count
            ]


def choose_time(name: str, start: Time | None) -> Time | None:
    """Return the time by which a write can select an exported window."""
    # A caller whose day has already begun may count in the cluster's tomorrow. Nodes accept that
    # window's date, but would reject its start as a time in the future.
    if isinstance(start, datetime) and name.endswith(CALENDAR_UNITS):
        return start.date()
    return start


def read_contents(counters: BulkClient, renamings: list[Renaming]) -> Contents:
    """Read every OLD, with the writes of all nodes, and with all of the command's own writes."""
    # A fresh read covers only the nodes that the cluster knows. Without `after`, it could miss a
    # batch that went to a node which has since left, and the same counts would be moved again.
    after = ",".join(counters.transport.last_ids.values())
    contents = Contents()
    with show_progress("Reading the counts"):
        require_permissions(counters, renamings)
        for renaming in renamings:
            rows = counters.rows(renaming.old, window=renaming.window, fresh=True, after=after)
            contents.add(renaming, rows)
    return contents


def require_permissions(counters: BulkClient, renamings: list[Renaming]) -> None:
    """Raise `Refused` unless the token may read and write all of every OLD.

    An export silently omits what its token may not read, so OLD could look empty when it is not.
    """
    permissions = counters.transport.read(Request("GET", "/permissions")).fields
    for renaming in renamings:
        for action in ("read", "write"):
            if not renaming.old.startswith(tuple(permissions[action])):
                raise Refused(
                    f"the token may not {action} all of {excerpt(renaming.old)};"
                    " set COUNTER_TOKEN to one that may"
                )


def read_other_nodes(counters: BulkClient, renamings: list[Renaming]) -> list[Move]:
    """Return the counts that OLD has at some node in --servers besides the current one.

    If the nodes differ in --keep, they all store the longest history, but each exports only as much
    as its own rules keep. So OLD can look empty at one node, and still have old windows at another.
    """
    _current, *others = counters.transport.failover.nodes_in_order()
    for node in others:
        contents = Contents()
        # The list may have a retired node. A fresh read has just reached all that are in use.
        with contextlib.suppress(CounterError):
            for renaming in renamings:
                query = {"format": "csv", "prefix": renaming.old, "window": renaming.window}
                request = Request("GET", "/counts", query=query)
                export = node.send(request, counters.deadline).body.decode()
                contents.add(renaming, parse_csv(export))
        if contents.moves:
            return contents.moves
    return []
