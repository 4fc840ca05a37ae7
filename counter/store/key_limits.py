"""The limits on idempotency keys: their age, and --max-idempotency-keys.

Keys are grouped into *quotas*, such as one for each tenant, and no quota can fill the whole node.
Each function needs the store's lock, and takes `now` as Unix time in seconds.
"""

from counter.crdt.retries.deduplicator import NO_QUOTA, PUBLIC_QUOTA, IdempotencyKey
from counter.errors import Reason, Rejected
from counter.model.windows import MAX_SKEW_S
from counter.store.state import State

PUBLIC_FRACTION_FOR_KEYS = 0.1  # the share of the capacity that the keys of public writes may fill
KEYS_FULL_RETRY_AFTER_S = 10


def check(state: State, key: IdempotencyKey, now: float) -> None:
    """Raise Rejected if a key is too old, or if the node cannot remember another key.

    A full node first drops expired keys, which it would otherwise keep until every peer has them.
    """
    _check_key_age(state, key, now)
    if key.quota == PUBLIC_QUOTA:
        return  # A public key is optional; see should_remember().

    while _is_quota_full(state, key.quota):
        # This node's clock may be ahead, so it is trusted only as far as the cluster agrees.
        expired_before = min(now, state.records.cluster_time + MAX_SKEW_S)
        has_dropped_some = state.records.expire_oldest(before=expired_before)
        if not has_dropped_some:
            raise _keys_full(state)


def should_remember(state: State, key: IdempotencyKey) -> bool:
    """Return whether to store a key that has passed check().

    Once the public's share is full, public writes count without their keys. Rejecting those
    writes would let one visitor stop all page views.
    """
    if key.quota != PUBLIC_QUOTA:
        return True
    share = PUBLIC_FRACTION_FOR_KEYS * state.config.max_idempotency_keys
    is_within_share = state.records.log.size_by_quota[PUBLIC_QUOTA] < share
    return is_within_share and not _is_quota_full(state, PUBLIC_QUOTA)


def usage_ratio(state: State) -> float:
    """Return how close the node is to rejecting any caller's keys, which it does at 1."""
    sizes = state.records.log.size_by_quota
    limited = sizes.keys() - {NO_QUOTA, PUBLIC_QUOTA}
    largest = max((sizes[quota] for quota in limited), default=0)
    return (state.records.log.size + largest) / state.config.max_idempotency_keys


def _check_key_age(state: State, key: IdempotencyKey, now: float) -> None:
    """Reject a request so old that the record of an earlier attempt may have been dropped."""
    if key.sent_at is None:
        return

    # Records expire by this node's clock or by the cluster's. If this node's clock was ahead
    # for a while, it may also have dropped some records early.
    cluster_time = state.records.cluster_time
    dropped_until = min(state.records.dropped_until, cluster_time + MAX_SKEW_S)
    forgotten_until = max(now, cluster_time, dropped_until)

    if key.sent_at + key.ttl_s <= forgotten_until:
        detail = "this request is older than its key's TTL, and so it may have counted before"
        raise Rejected(Reason.KEY_TOO_OLD, detail, time=round(now, 3))


def _is_quota_full(state: State, quota: str) -> bool:
    """Return whether a quota holds as many keys as the node still has the capacity for.

    With a capacity of 100, one tenant can thus store 50 keys, and a second tenant 25.
    """
    unused = state.config.max_idempotency_keys - state.records.log.size
    if quota == NO_QUOTA:
        return unused <= 0
    return state.records.log.size_by_quota[quota] >= unused


def _keys_full(state: State) -> Rejected:
    option = "--max-idempotency-keys"
    limit = state.config.max_idempotency_keys
    if state.records.log.size < limit:
        detail = (
            f"raise {option}, which is {limit}: keys with a long TTL,"
            " or from a token with a prefix, may fill only half of it"
        )
    else:
        detail = f"this node has reached {option}, which is {limit}"
    return Rejected(Reason.KEYS_FULL, detail, wait_s=KEYS_FULL_RETRY_AFTER_S, option=option)
