"""The simulator's access to the private state of a node.

A hypervisor can copy or roll back a process's memory, and some invariants concern state that no
API exposes. Everything that depends on private attributes is collected here.
"""

from counter.crdt.store import CounterStore
from tests.helpers import send_changes
from tests.simulation.network import Node


def copy_memory(original: Node, copy: Node) -> None:
    """Give a new node another's id, counts and replication progress, like a VM snapshot."""
    send_changes(original.store, copy.store)
    copy.store.adopt_replicas(original.replicator._own_vector())
    copy.membership._table.own = original.membership.own
    copy.membership.restore(original.membership.members())
    copy.replicator._stamps._latest = original.replicator._stamps._latest
    for peer_id, state in original.replicator._states.items():
        for name in ("needs_pull", "push_cursor", "acked", "agreed_digest", "_stamps_sent"):
            setattr(copy.replicator._state_of(peer_id), name, getattr(state, name))


def wipe_store(node: Node) -> None:
    """Empty a node's store in place, without the rest of the node noticing."""
    vars(node.store).update(vars(CounterStore()))


def report_fork(node: Node) -> None:
    """Make a node react as if a peer had reported that its replica has forked."""
    node.replicator._recover_from_fork(discard=True)


def is_push_throttled(node: Node) -> bool:
    """Return whether the next push to any peer would be delayed."""
    now = node.clock.monotonic()
    return any(state.next_push_at > now for state in node.replicator._states.values())


def writable_replicas(node: Node) -> set[str]:
    """Return a node's current replica and the released ones that it may continue."""
    return {replica for replica in (node.store.replica, *node.store._released) if replica}


def stable_vector(node: Node) -> dict[str, int]:
    """Return the version vector that a node believes all of its peers have applied."""
    return dict(node.store._stable or {})
