"""Two stores whose replica ids are known, for tests in which the order of ids matters."""

from counter.config import Config
from counter.crdt.changes import Delta
from counter.crdt.identifiers import Key
from counter.store import CounterStore
from tests.helpers import HOUR, send_changes

FIRST_REPLICA = "11111111-0000-8000"
SECOND_REPLICA = "22222222-0000-8000"


def create_pair(**limits):
    """Return two stores, of which the first has the smaller replica id."""
    first = CounterStore(Config(**limits), new_replica=lambda: FIRST_REPLICA)
    second = CounterStore(Config(**limits), new_replica=lambda: SECOND_REPLICA)
    return first, second


def sync(one, other):
    send_changes(one, other)
    send_changes(other, one)


def session_key(number):
    """Return the key of a session's request. Its home is the second store of `create_pair()`.

    That store has the larger ids, so it would lose a conflict over an ordinary key.
    """
    return Key(f"{'a' * 32}/{SECOND_REPLICA}", HOUR, number)


def make_empty_delta(replica, through):
    """Return a delta that advances a replica to sequence `through` and changes no counter."""
    return Delta(replica, 0, page_end=through, through=through, entries={}, records=[], resets={})
