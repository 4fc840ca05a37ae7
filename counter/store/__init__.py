"""A node's counters: the CRDT behind a lock, with the rules for local writes.

Every node counts locally and sends its changes to the others:

    store, peer = CounterStore(), CounterStore()
    result = store.increment("visits", 1, now=time.time())

    for page in store.snapshot({store.replica: 0}):
        peer.merge(page)
    assert peer.has_applied(result.id)

Only CounterStore takes the lock. The other classes are not thread-safe.

    store.py          CounterStore
    writes.py         the options and the result of a write
    limits.py         limits on memory
    ownership.py      which replica a node writes to
    subscriptions.py  callbacks for changes
"""

from .store import CounterStore

__all__ = ["CounterStore"]
