"""Unique counts: how many different members a counter such as users@1d:unique has seen.

A node never stores a member, only its hash. It appends the hash to its shard for that window, and
the shard's amount is the number of hashes. So a shard of a unique counter is replicated, saved,
reset and expired like any other. But a count is the size of a union, not a sum:

    replica A, Monday     alice, bob       Monday has 3 members, and the two days also 3
    replica B, Monday     bob, carol
    replica B, Tuesday    alice

A window's *sketch* is its 20,000 smallest hashes. If they span 2% of the range of all hashes, it
has about a million members. A hash is stored only if it enters the sketch, but stays when smaller
ones displace it. So a million members take 100,000 hashes, and a billion 240,000.

Whoever could predict hashes could choose members with small ones, and so inflate the estimate.
The hash therefore has a secret *salt*, which is a row in the table.

See Beyer et al., "On Synopses for Distinct-Value Estimation Under Multiset Operations" (2007).
"""

import hashlib
from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterable, Mapping, Sequence

from counter.crdt import blocks
from counter.crdt.blocks import Amounts
from counter.crdt.counts import CountIndex
from counter.crdt.slots import Salt, Shard
from counter.crdt.table import Table

MAX_EXACT = 10_000  # a larger count is reported as an estimate
SKETCH_SIZE = 20_000  # the standard error is one over its square root: 0.7%
HASH_BYTES = 7
HASH_RANGE = 1 << 8 * HASH_BYTES
HASHES_PER_SHARD = 256  # each change sends the whole shard to the peers


def sketch_of(shards: Mapping[int, Iterable[Amounts]], period: range) -> list[int]:
    """Return the smallest hashes that some shards, given by block, have in a period. Sorted."""
    kept: set[int] = set()
    ceiling = HASH_RANGE
    for block in range(blocks.block_of(period.start), blocks.block_of(period.stop - 1) + 1):
        for amounts in shards.get(block, ()):
            if blocks.last_written(block, amounts) in period:
                kept.update(each for each in amounts.hashes if each < ceiling)
            if len(kept) > 2 * SKETCH_SIZE:
                kept = set(sorted(kept)[:SKETCH_SIZE])
                ceiling = max(kept)
    return sorted(kept)[:SKETCH_SIZE]


def estimate(sketch: Sequence[int]) -> int:
    """Return the size of the set that a sketch stands for."""
    if len(sketch) < SKETCH_SIZE:
        return len(sketch)
    return (SKETCH_SIZE - 1) * HASH_RANGE // sketch[-1]


def _insert(sketch: "array[int]", new: int) -> bool:
    """Put a hash in a sketch, unless it is there or is too large. Return whether it went in."""
    position = bisect_left(sketch, new)
    if position == SKETCH_SIZE or new in sketch[position : position + 1]:
        return False
    sketch.insert(position, new)
    del sketch[SKETCH_SIZE:]
    return True


class UniqueIndex:
    """Adds and counts members. Not thread-safe.

    `new_salt` is called if the table has no salt yet. It should give the same on every node.

    Attributes:
        size: How many hashes the table has.
        salts: Those in the table. If nodes have made different ones, the oldest applies.
        sketches: A cache, by counter and window. Whoever erases hashes must remove the counter.
    """

    def __init__(self, table: Table, counts: CountIndex, new_salt: Callable[[], str]) -> None:
        self.size = 0
        self.salts: set[Salt] = set()
        self.sketches: dict[str, dict[int, array[int]]] = {}
        self._table = table
        self._counts = counts
        self._new_salt = new_salt

    def count(self, counter: str, window: int) -> int:
        """Return the number of members in a window."""
        return estimate(self._sketch(counter, window))

    def add(self, replica: str, counter: str, window: int, member: str, now: float) -> None:
        """Add a member to a window. Unless that changes the window's sketch, write no row."""
        if not self.salts:
            self._table.write(replica, Salt(int(now), self._new_salt()), 1)
        text = f"{min(self.salts).text}{member}".encode(errors="surrogatepass")
        new = int.from_bytes(hashlib.blake2b(text, digest_size=HASH_BYTES).digest(), "big")
        if _insert(self._sketch(counter, window), new):
            shard, old = self._find_open_shard(replica, counter, window)
            amounts = blocks.add(old, window, 1)._replace(hashes=array("q", [*old.hashes, new]))
            self._table.write(replica, shard, amounts)
        else:
            self._table.issue_seq(replica)  # or gaps in the ids would reveal which hashes are small

    def _find_open_shard(self, replica: str, counter: str, window: int) -> tuple[Shard, Amounts]:
        for shard, amounts in reversed(self._counts.find_block(counter, window).items()):
            has_room = blocks.get(amounts, window) and len(amounts.hashes) < HASHES_PER_SHARD
            is_unerased = amounts is self._table.rows[shard].value  # a reset would make a copy
            if isinstance(shard, Shard) and shard.replica == replica and has_room and is_unerased:
                return shard, amounts
        return Shard(counter, blocks.block_of(window), replica, self._table.next_seq), blocks.EMPTY

    def _sketch(self, counter: str, window: int) -> "array[int]":
        if cached := self.sketches.get(counter, {}).get(window):
            return cached
        shards = self._counts.copy(counter, since=window)
        if sketch := array("q", sketch_of(shards, range(window, window + 1))):
            self.sketches.setdefault(counter, {})[window] = sketch
        return sketch

    def on_change(self, shard: Shard, old: Amounts, new: Amounts) -> None:
        """Take note that a shard has grown, or that it has been removed if `new` is empty."""
        self.size += len(new.hashes) - len(old.hashes)
        window = blocks.last_written(shard.block, new)
        if not new.hashes:
            self.sketches.pop(shard.counter, None)
        elif sketch := self.sketches.get(shard.counter, {}).get(window):
            for each in new.hashes[len(old.hashes) :]:
                _insert(sketch, each)
