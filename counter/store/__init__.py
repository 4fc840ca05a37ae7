"""A node's counters: the CRDT behind a lock, with the rules for local writes.

Every node counts locally and sends its changes to the others:

    store, peer = CounterStore(), CounterStore()
    result = store.increment("visits", 1, now=time.time())

    for page in store.snapshot({store.ownership.replica: 0}):
        assert peer.merge(page)
        assert not peer.merge(page)  # a duplicate
    assert peer.has_applied(result.id)

Start with the first file, and read the others as you need them:

    store.py           CounterStore: increment, value and merge
    writes.py          the options and the result of a write
    limits.py          the limits on counters and windows
    keyed_writes.py    writes with an idempotency key, and the limit on keys

The rest are attributes of the store, each with one job:

    ownership.py       store.ownership       which replica this node writes to, and its handoff
    partial_deltas.py  store.partial_deltas  long deltas that arrive in several pages
    local_resets.py    store.resets          resetting and deleting counters
    subscriptions.py   store.subscriptions   callbacks for changes
    checkpoints.py     store.checkpoints     updates for the data file
    expiry.py          store.expiry          removing old windows and keys

They share the store's lock, so that a write, its checks and its record are one atomic step. Their
public methods take that lock, except where a docstring says that the caller holds it. Those are
for use within this package.
"""

from .store import CounterStore

__all__ = ["CounterStore"]
