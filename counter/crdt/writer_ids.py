"""Writer ids (replica ids, in CRDT terms), and how nodes recycle them across restarts.

Each write is identified by a writer id and a sequence number, so two nodes must never use the same
writer id at once. Generating a new id at every start would be safe, but would leak memory: a
counter stores a separate subtotal for every writer id that has incremented it. So nodes pass their
ids on. A replicated Owner row says which node may use an id:

    1. Node A shuts down. As its last write, A makes B the owner of A's writer id.
    2. B receives that row, and with it all of A's earlier writes. B holds the id as a spare.
    3. Node C joins. B makes C the owner, and C continues A's subtotals.

A node that has been given no id, for example after a crash, generates a new one. A standalone node
has no peer to hand its id to, and saves it beside its data file; see disk/saved_writer_id.py.

An Owner row names the owner by its *node id*, which unlike a writer id is new at every start. So a
node that loads an old or copied data file cannot mistake itself for the owner of a writer id in it.
"""

from counter.crdt.row_keys import Owner
from counter.crdt.table import Table, new_id


class WriterIds:
    """The writer ids that this node owns. Not thread-safe.

    Attributes:
        current: The id that this node writes under, or None until its first write.
        unused: The spare ids that this node owns, in the order in which it received them.
    """

    def __init__(self, table: Table, node_id: str) -> None:
        self.current: str | None = None
        self.unused: list[str] = []
        self._table = table
        self._node_id = node_id
        self._owner_by_writer: dict[str, str | None] = {}

    def peek(self) -> str | None:
        """Return the id that the next write would use, or None if it would generate one."""
        return self.current or next(iter(self.unused), None)

    def get_or_create(self) -> str:
        """Return the id to write under. The first call takes a spare id, or generates one."""
        if self.current is None:
            self.current = self.unused.pop(0) if self.unused else new_id()
        return self.current

    def hand_over(self, successor_id: str) -> None:
        """Give all of this node's writer ids to another node."""
        if self.current is None and not self.unused:
            return

        # Each transfer is itself a write under the current id, so that id must go last.
        current = self.get_or_create()
        for writer in [*self.unused, current]:
            self._table.write(current, Owner(writer), successor_id)

    def offer_unused_id(self, node_id: str) -> None:
        """Give a spare writer id to a joining node, unless it has already been given one."""
        # If this node has not written yet, it needs one of the ids itself.
        ids_to_keep = 1 if self.current is None else 0
        has_surplus = len(self.unused) > ids_to_keep
        if has_surplus and node_id not in self._owner_by_writer.values():
            self._table.write(self.get_or_create(), Owner(self.unused[-1]), node_id)

    def on_change(self, writer: str, owner_id: str | None) -> None:
        """Update the ids after an Owner row has changed. `owner_id` is None if it was removed."""
        self._owner_by_writer[writer] = owner_id

        if writer == self.current:
            self.current = None
        if writer in self.unused:
            self.unused.remove(writer)

        if owner_id == self._node_id:
            self.unused.append(writer)
