"""A delta of several pages is applied whole or not at all."""

from counter.crdt.changes import FROM_FILE
from counter.store import CounterStore
from tests.helpers import ALL, NOW, stored
from tests.store.pairs import FIRST_REPLICA, create_pair


def test_pages_apply_together_and_ignore_later_writes():
    store, peer = create_pair()
    amounts = {f"c{number}": 1 for number in range(100)}
    store.increment_many(amounts, NOW)
    snapshot = store.snapshot({FIRST_REPLICA: 0})
    assert not peer.merge(*snapshot.page({FIRST_REPLICA: 0}, limit=60))
    assert peer.vector() == {}
    assert peer.partial_deltas.received_from(FROM_FILE) == {FIRST_REPLICA: 60}

    store.increment_many(amounts, NOW)
    assert peer.merge(*snapshot.page({FIRST_REPLICA: 60}, limit=60))
    assert stored(peer) == amounts


def test_snapshot_skips_sequences_outside_its_range():
    store, _ = create_pair()
    store.increment_many({"a": 1, "b": 1}, NOW)
    snapshot = store.snapshot({FIRST_REPLICA: 1})
    pages = [snapshot.page({FIRST_REPLICA: after}, ALL) for after in range(3)]
    assert [len(page) for page in pages] == [0, 1, 0]


def test_page_older_than_its_predecessors_is_rejected():
    """Mixing pages of two snapshots would skip a counter that changed between the snapshots."""
    store, _ = create_pair()
    store.increment_many({f"c{number}": 1 for number in range(10)}, NOW)
    older = store.snapshot({FIRST_REPLICA: 0})
    store.increment("c0", 1, NOW)
    [page] = store.snapshot({FIRST_REPLICA: 0}).page({FIRST_REPLICA: 0}, limit=5)
    peer = CounterStore()
    assert not peer.merge(page)
    assert not peer.merge(*older.page({FIRST_REPLICA: page.page_end}, ALL))
    assert peer.vector() == {}
