"""Makes sure that the writes of an import, a move or a deletion survive a node's crash.

A node responds before it has replicated or saved a write, so a crash can lose its latest writes.
Waiting for a copy of each write would be slow, so a command waits only once, at its end. It sends a
*barrier*: a write of 0, which changes nothing, and which waits for a second node or the data file.
A node replicates and saves everything that it has at once, so that covers the earlier writes too.

A node may also crash in the middle of the command. The client then goes on at another node, or at
the restarted one, and no request fails. But a write's id consists of a *writer id* and a sequence
number, and no node continues the writer id of a crashed node. So after a change of writer id, the
command also waits for each writer's last write, which never arrives before earlier ones.

The command does not repeat lost writes by itself, because that could erase newer counts.
"""

import time
from typing import Any

from ...errors import NotSafeYet
from ...keys import generate_key
from ...transport.messages import Request
from ...values import Row
from ..base import KEY_TTL_S
from ..output import show_progress, warn
from .client import BulkClient


def wait_until_safe(counters: BulkClient) -> None:
    """Wait until all of a client's writes have a second copy, or warn if there is no place for one.

    Raises:
        CounterError: A copy has not been confirmed in time, or a write cannot be found.
    """
    name = find_writable_name(counters)
    if name is None:
        return

    is_safe = wait_for_copy(counters, name)
    if len(counters.transport.last_ids) > 1:
        # A barrier covers only what its node has. So have the node fetch the writes that went
        # elsewhere, and check once more in case the second barrier fails over.
        wait_for_all_writers(counters, name)
        is_safe = wait_for_copy(counters, name)
        wait_for_all_writers(counters, name)
    if not is_safe:
        warn("the node reaches no peer and has no data file, so a crash now would lose the writes")


def wait_for_every_node(counters: BulkClient) -> None:
    """Wait until all nodes have the writes that any node has now, if the token may write.

    Raises:
        CounterError: A node is unreachable, or has not confirmed its copy in time.
    """
    name = find_writable_name(counters)
    if name is None:
        return

    # A fresh read gathers all writes at one node, and a barrier spreads what its node has. The
    # second round is for a client that fails over between the two.
    with show_progress("Waiting for every node"):
        for _round in range(2):
            request = Request("GET", "/counts", query={"name": name})
            node_count = counters.transport.read(request, fresh=True).fields["nodes"]
            if not repeat_barrier(counters, name, acks=node_count):
                raise NotSafeYet("not every node has confirmed a copy; see `counter status`")


def repeat_barrier(counters: BulkClient, name: str, **concern: Any) -> bool:
    """Wait for a barrier until the client's deadline, and return whether it was confirmed."""
    # A request waits only for about a second. With a key, each repeat waits for the same barrier.
    key = generate_key(KEY_TTL_S)
    ends_at = time.monotonic() + counters.deadline
    while not counters.write_rows([Row(name, None, 0)], key=key, **concern).confirmed:
        if time.monotonic() > ends_at:
            return False
    return True


def find_writable_name(counters: BulkClient) -> str | None:
    """Return a plain name for a barrier, or None if the token may write nothing."""
    if counters.transport.written_name:
        return counters.transport.written_name
    prefixes = counters.read_write_prefixes()
    return f"{prefixes[0]}barrier" if prefixes else None


def wait_for_all_writers(counters: BulkClient, name: str) -> None:
    """Wait until a node has all of the command's writes. `name` is any readable counter."""
    # count() would put the name in the path, which a proxy may refuse or rewrite.
    counters.count_many([name], after=",".join(counters.transport.last_ids.values()))


def wait_for_copy(counters: BulkClient, name: str) -> bool:
    """Wait until everything that a node has is on a second node, or else in its data file.

    Args:
        counters: The client, whose deadline limits each of the two waits.
        name: Any plain name that the token may write. No counter is created or changed.

    Returns:
        False if the node has peers, but reaches none of them and has no data file.

    Raises:
        NotSafeYet: A reachable peer or the data file has not confirmed its copy in time.
    """
    key = generate_key(KEY_TTL_S)  # Each repeat then waits for the same barrier.
    node = counters.read_node_status()
    ends_at = time.monotonic() + counters.deadline
    while node.has_peers and node.reaches_peer is not False:
        if counters.write_rows([Row(name, None, 0)], key=key, acks=2).confirmed:
            return True
        node = counters.read_node_status()  # The peer may have died meanwhile.
        # A caller who is not told of a dead peer turns to the data file at once.
        if time.monotonic() > ends_at or (node.reaches_peer is None and node.has_data_file):
            break

    if node.has_data_file:
        if not repeat_barrier(counters, name, durable=True):
            raise NotSafeYet("the node has not saved its data file; see `counter status`")
        return True
    if node.reaches_peer:
        raise NotSafeYet("no second node has confirmed a copy; see `counter status`")
    return not node.has_peers
