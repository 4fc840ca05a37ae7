"""Quotas that divide --max-idempotency-keys, so that one caller cannot lock the others out.

A node that is full rejects requests with new keys. So keys are grouped into *quotas*: one for each
tenant (a caller that may write only under certain prefixes), a public one for untrusted callers,
and one for other keys with a long TTL. The remaining keys have no quota; see
api/writing/idempotency.py. A quota may fill half of the space that all other keys leave free. With
a capacity of 100:

    1. Tenant A can store 50 keys, which leaves 50 free.
    2. Tenant B can then store 25 keys, which leaves 25 free.
    3. Keys without a quota can fill the rest.

In each function, `capacity` is the value of --max-idempotency-keys.
"""

from counter.crdt.retries.keylog import KeyLog
from counter.crdt.retries.records import NO_QUOTA, PUBLIC_QUOTA
from counter.errors import Reason, Rejected

PUBLIC_FRACTION = 0.1  # The share of the capacity that the keys of untrusted callers may fill.
RETRY_AFTER_S = 10


def is_full(log: KeyLog, capacity: int, quota: str) -> bool:
    """Return whether `quota` has reached its limit, and so cannot take another key."""
    free = capacity - log.size
    if quota == NO_QUOTA:
        return free <= 0

    used = log.size_by_quota[quota]
    if quota == PUBLIC_QUOTA and used >= PUBLIC_FRACTION * capacity:
        return True
    return used >= free  # That is, the quota has half of the space that other keys leave free.


def usage_ratio(log: KeyLog, capacity: int) -> float:
    """Return how close the node is to rejecting some caller's keys. Rejections begin at 1.

    The largest quota fills first. The public quota is not a candidate, because when it is full, its
    writes are counted without a record instead of being rejected.
    """
    limited = log.size_by_quota.keys() - {NO_QUOTA, PUBLIC_QUOTA}
    largest = max((log.size_by_quota[quota] for quota in limited), default=0)
    return (log.size + largest) / capacity


def keys_full(log: KeyLog, capacity: int) -> Rejected:
    """Return the error for a key whose quota is full."""
    option = "--max-idempotency-keys"
    if log.size < capacity:
        detail = (
            "too many idempotency keys with a long TTL, or from a token with a prefix, which may"
            f" use only half of the limit; raise {option}, which is {capacity}"
        )
    else:
        detail = (
            f"this node has reached {option}, which is {capacity}; retry later, or raise that limit"
        )
    return Rejected(Reason.KEYS_FULL, detail, wait_s=RETRY_AFTER_S, option=option)
