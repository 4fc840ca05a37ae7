"""Makes syncs fail while heartbeats get through, so that no node is declared dead."""

from counter.cluster.protocol import SYNC
from counter.errors import PeerError


def intercept_syncs(nodes):
    """Return a set of (sender, receiver) nodes, at first empty, between which syncs will fail.

    A test adds and removes pairs as it goes. Heartbeats still get through, so the nodes do not
    declare each other dead.
    """
    failing = set()
    for node in nodes:

        def handle_sync(request, node=node, handle=node.handlers[SYNC]):
            if (node.network.processes[request.sender.id], node) in failing:
                raise PeerError("timed out")
            return handle(request)

        node.handlers[SYNC] = handle_sync
    return failing


def both_ways(one, other):
    return {(one, other), (other, one)}


def fail_syncs(node):
    """Make every sync to a node fail, while the node still responds to heartbeats."""

    def fail(_request):
        raise PeerError("connection reset")

    node.handlers[SYNC] = fail
