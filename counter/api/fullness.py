"""Advice for a full node. The store knows what is full, but the remedy depends on the cluster."""

from counter.errors import Reason, Rejected
from counter.node.barriers import advise_on_dead_peer
from counter.node.node import Node

RECLAIM_ADVICE = (
    "most of --max-windows is taken by rows that crashes have left behind; `counter export` and"
    " `counter import --set` can reclaim them, but that erases whatever is counted in between, and"
    ' needs extra capacity for a while, so follow "Reclaim memory after crashes" in docs/runbook.md'
)


def with_advice(node: Node, error: Rejected) -> Rejected:
    """Add a remedy to an error about --max-windows, if a dead peer or crashes are the cause."""
    if error.reason is not Reason.WINDOWS_FULL:
        return error
    dead = node.cluster.peers.dead()
    if dead and node.store.usage().has_much_garbage:
        cause = "reset and deleted counters use capacity until all peers are up"
        advice = f"{cause}, and {dead[0].address} is dead; {advise_on_dead_peer(dead[0])}"
    else:
        advice = RECLAIM_ADVICE if _is_filled_by_crashes(node) else ""
    return Rejected(error.reason, error.detail, advice=advice, option="--max-windows")


def describe_fullness(node: Node) -> str | None:
    """Return a problem if this node is at a limit, or a limit has recently rejected a write."""
    options = _list_reached_limits(node)
    if "--max-windows" in options and _is_filled_by_crashes(node):
        return f"is full; {RECLAIM_ADVICE}"
    if warning := node.monitor.limit_warning():
        return f"is rejecting writes: {warning}"
    return f"is full; raise {' and '.join(options)}" if options else None


def _list_reached_limits(node: Node) -> list[str]:
    """Return the options whose limits on counters, windows or idempotency keys are reached."""
    options = []
    if node.store.count_counters_in_use(node.clock.time()) >= node.config.max_counters:
        options.append("--max-counters")
    if node.store.usage().windows >= node.config.max_windows:
        options.append("--max-windows")
    if node.store.key_usage_ratio() >= 1:
        options.append("--max-idempotency-keys")
    return options


def _is_filled_by_crashes(node: Node) -> bool:
    return node.store.is_filled_by_orphaned_subtotals(1 + len(node.cluster.peers.current()))
