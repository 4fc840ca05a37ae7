"""The schema of the replicated table: the types of row key, and the value that goes with each.

The table (table.py) is a single key-value map that holds counts, resets and bookkeeping, so that
one mechanism replicates and saves them all. The class of a row's key says what its value means:

    key          value                                                     explained in
    Subtotal     Amounts: what one writer has added to each window         sums.py
    ResetValue   int: the value to which a reset has set a window          resets.py
    Baseline     Amounts: how much of a subtotal a reset has erased        resets.py
    Undo         Duplicates: the increments that were counted twice        retries/
    Cutoff       int: the first window that has not been deleted           cutoffs.py
    Owner        str: the id of the node that may use a writer id          writer_ids.py
    Salt         int: unused, because the salt is in the key itself        uniques.py

Keys are named tuples, which are small, fast to hash and easy to encode as JSON. But Python ignores
the class when it compares tuples, so each key ends with a `tag` that identifies its type. The tags
are part of the protocol and the file format, so some keep an older name, like "shard" for Subtotal.

If a key can be removed, only one writer may ever give it a value (invariant 4 in table.py). But two
nodes may record the same fact, for example by resetting the same subtotal. Such keys therefore
include the `author`, the id of the row's writer, which gives each writer a separate row.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Self

from counter.crdt.blocks import Amounts, block_of, pack
from counter.model.retention import Scope


class Subtotal(NamedTuple):
    """The key of what one writer has added to a counter in one block of 32 windows.

    `start` is the sequence number of the write that created the row. A writer begins a new subtotal
    after a reset, and `start` distinguishes the new subtotal from the old one.
    """

    counter: str
    block: int
    writer: str
    start: int
    tag: str = "shard"


class ResetValue(NamedTuple):
    """The key of the value that a reset gave to a window. `writer` and `seq` are its write id."""

    counter: str
    window: int
    writer: str
    seq: int
    tag: str = "reset_shard"

    @property
    def block(self) -> int:
        return block_of(self.window)

    @property
    def start(self) -> int:
        """The sequence number of the write that created the row, like Subtotal.start."""
        return self.seq


class Baseline(NamedTuple):
    """The key of the amounts that a reset has erased from a subtotal.

    Attributes:
        subtotal: The subtotal that was reset.
        windows: A bit mask of the windows that were reset, like Amounts.written.
        seq: The sequence number of the last write to the subtotal that the reset had seen.
        author: The writer of the baseline.
    """

    subtotal: Subtotal
    windows: int
    seq: int
    author: str
    tag: str = "baseline"


class Undo(NamedTuple):
    """The key of a list of increments to subtract from `subtotal`. `seq` identifies the first."""

    subtotal: Subtotal
    seq: int
    author: str
    tag: str = "undo"


class Duplicate(NamedTuple):
    """An increment that must be undone, because another node counted the same request."""

    seq: int
    window: int
    amount: int


@dataclass(frozen=True, slots=True)
class Duplicates:
    """The value of an Undo row: a list of Duplicate tuples, flattened into one array of integers.

    An undo is kept for as long as its subtotal, and the tuples would take ten times the memory.
    """

    numbers: Sequence[int]  # seq, window, amount, seq, window, amount, ...

    @classmethod
    def pack(cls, duplicates: Iterable[Duplicate]) -> Self:
        return cls(pack([number for duplicate in duplicates for number in duplicate]))

    def __iter__(self) -> Iterator[Duplicate]:
        numbers = self.numbers
        return map(Duplicate, numbers[0::3], numbers[1::3], numbers[2::3], strict=False)


class Cutoff(NamedTuple):
    """The key of a low-water mark: windows before the row's value may have been deleted.

    Attributes:
        scope: The counters that the cutoff applies to, selected by suffix and name prefix.
        author: The writer of the cutoff.
        is_from_standalone_node: Whether the node had no peers when it wrote the cutoff. A cluster
            that still keeps those windows rejects such a cutoff; see cluster/validation.py.
    """

    scope: Scope
    author: str
    is_from_standalone_node: bool = False
    tag: str = "cutoff"


class Owner(NamedTuple):
    """The key of the row that says which node may use the writer id `writer`."""

    writer: str
    tag: str = "owner"


class Salt(NamedTuple):
    """A key that holds the secret salt for hashing the members of unique counters."""

    created_at: int
    text: str
    tag: str = "salt"


RowKey = Subtotal | ResetValue | Baseline | Undo | Cutoff | Owner | Salt
Value = Amounts | Duplicates | str | int
AnySubtotal = Subtotal | ResetValue  # A reset value is added to a count like any subtotal.
