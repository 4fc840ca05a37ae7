"""Decides which call of `Meter.record` reports that a customer's usage has reached a threshold.

Concurrent calls can reach the same threshold, but only one should report it. So each threshold has
a *marker* counter, and a call must first *claim* the threshold by incrementing that with max=1.

A call works downward from the highest threshold, and stops at the first one that is already
claimed, because whoever claimed it also handles the lower ones. For example, if call A has
claimed 800 and call B reaches 500, 800 and 1000, B claims 1000 and leaves 500 to A.
"""

import logging
from collections.abc import Mapping

from ..client import Counters
from ..errors import MayHaveCounted, NotCounted, NotSafeYet, OutOfBounds
from ..values import Time, WriteOptions

log = logging.getLogger("counter_client")


def claim_thresholds(
    counters: Counters, markers: Mapping[int, str], at: Time, options: WriteOptions
) -> list[int]:
    """Return the reached thresholds that no other call has reported, lowest first.

    Args:
        counters: The client.
        markers: Maps each threshold that has been reached to the name of its marker.
        at: A time within the billing period.
        options: The meter's `acks` and `durable`.
    """
    crossed = []
    for threshold in sorted(markers, reverse=True):
        try:
            if not _claim(counters, markers[threshold], at, options):
                break
        except NotCounted as error:
            log.warning(
                "cannot mark the threshold %d as reported, so it may be late or repeated: %s",
                threshold,
                error,
            )
            if threshold == max(markers):
                return []  # The customer's next event will try again.
            # Later events stop at the highest threshold, which has been claimed, and so will
            # not retry this one. Report it now, even without a claim.
        crossed.append(threshold)
    return sorted(crossed)


def _claim(counters: Counters, marker: str, at: Time, options: WriteOptions) -> bool:
    """Try to increment a marker from 0 to 1, and return whether this call may have done so.

    Raises:
        NotCounted: No node is available, or the nodes have no capacity for the counter.
    """
    try:
        counters.increment(marker, max=1, at=at, **options)
    except OutOfBounds:
        return False
    except (MayHaveCounted, NotSafeYet) as error:
        # The claim is unconfirmed. A duplicate notification is better than none, so assume that
        # it succeeded, unless a node responded that the marker was already set.
        return not isinstance(error.__cause__, OutOfBounds)
    return True
