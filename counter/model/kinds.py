"""The kinds of counter. A name ends with the tag of its kind, which for a sum is empty.

    kind     name              an increment adds   the count is
    SUM      visits@1d         an amount           the sum of the amounts
    UNIQUE   users@1d:unique   a member            the number of different members

Other modules ask a counter's Kind what they need to know, instead of testing which kind it is. The
counting itself is done by the kind's Aggregator; see crdt/aggregators.py.
"""

from typing import NamedTuple

MAX_EXACT = 10_000  # Up to this count, even a kind that has estimates is exact.


class Kind(NamedTuple):
    """What a counter counts.

    Attributes:
        tag: What follows the width in the names of such counters.
        takes_members: Whether an increment has a member in place of an amount.
        is_additive: Whether a count is the sum of the subtotals. Only then can it have bounds.
        has_estimates: Whether a count can be an estimate, so that responses have to say if it is.
    """

    tag: str
    takes_members: bool
    is_additive: bool
    has_estimates: bool

    def is_exact(self, count: int) -> bool:
        return count <= MAX_EXACT or not self.has_estimates


SUM = Kind(tag="", takes_members=False, is_additive=True, has_estimates=False)
UNIQUE = Kind(tag=":unique", takes_members=True, is_additive=False, has_estimates=True)

KIND_BY_TAG = {kind.tag: kind for kind in (SUM, UNIQUE)}
