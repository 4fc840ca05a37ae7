"""The types of row in the table. The class of a row's key says what the row's value means.

    key          value                                                     explained in
    Subtotal     Amounts: what one writer has added to each window         sums.py
    ResetValue   int: the value to which a reset has set a window          resets.py
    Baseline     Amounts: how much of a subtotal a reset has erased        resets.py
    Undo         Duplicates: the increments that were counted twice        retries/
    Cutoff       int: the first window that has not been deleted           cutoffs.py
    Owner        str: the id of the node that may use a writer id          writer_ids.py
    Salt         int: unused, because the salt is in the key itself        uniques.py

Keys are named tuples, which are small, quick to hash and easy to encode as JSON. Tuples with equal
fields are equal whatever their class, so each key ends with a `tag` that tells the classes apart.
The tags are part of the protocol and of the file format, so they stay when a class is renamed.

Where several nodes might record the same fact, the key also names its `author`, which is the writer
of the row. This upholds invariant 4 in table.py.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from counter.crdt.blocks import Amounts, block_of, pack
from counter.model.retention import Scope


class Subtotal(NamedTuple):
    """The key of the row with what one writer has added to one block of a counter.

    `start` is the sequence number of the write that created the row. A writer begins a new subtotal
    after a reset, and `start` distinguishes the new subtotal from the old one.
    """

    counter: str
    block: int
    writer: str
    start: int
    tag: str = "shard"  # The name of this type of row in messages and files.


class ResetValue(NamedTuple):
    """The key of the value that a reset gave to a window. `writer` and `seq` name the reset."""

    counter: str
    window: int
    writer: str
    seq: int
    tag: str = "reset_shard"

    @property
    def block(self) -> int:
        """The block that contains the window."""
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
    """The key of a list of duplicates in a subtotal. `seq` is that of the first duplicate."""

    subtotal: Subtotal
    seq: int
    author: str
    tag: str = "undo"


class Duplicate(NamedTuple):
    """An increment that must be subtracted again, because another node counted the same request."""

    seq: int
    window: int
    amount: int


@dataclass(frozen=True, slots=True)
class Duplicates:
    """The value of an undo: some duplicates, packed into one array of integers.

    A list of tuples would take ten times the memory, for as long as the subtotal exists.
    """

    numbers: Sequence[int]  # the fields of one duplicate after another

    @classmethod
    def pack(cls, duplicates: Iterable[Duplicate]) -> "Duplicates":
        return cls(pack([number for duplicate in duplicates for number in duplicate]))

    def __iter__(self) -> Iterator[Duplicate]:
        return map(Duplicate, self.numbers[0::3], self.numbers[1::3], self.numbers[2::3])


class Cutoff(NamedTuple):
    """A note that old windows have been deleted from the counters in a scope.

    Attributes:
        scope: The counters that have lost windows.
        author: The writer of the note.
        is_from_standalone_node: Whether the node had no peers then; see cluster/validation.py.
    """

    scope: Scope
    author: str
    is_from_standalone_node: bool = False
    tag: str = "cutoff"


class Owner(NamedTuple):
    """The key of the id of the node that may use a writer id."""

    writer: str
    tag: str = "owner"


class Salt(NamedTuple):
    """The secret text with which the members of unique counters are hashed."""

    created_at: int
    text: str
    tag: str = "salt"


RowKey = Subtotal | ResetValue | Baseline | Undo | Cutoff | Owner | Salt
Value = Amounts | Duplicates | str | int
AnySubtotal = Subtotal | ResetValue  # The value of a reset counts like one more subtotal.
