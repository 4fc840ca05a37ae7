"""The kinds of counter. A name ends with the tag of its kind, which for a sum is empty.

    kind     name              an increment adds   the count is
    SUM      visits@1d         an amount           the sum of the amounts
    UNIQUE   users@1d:unique   a member            the number of different members

Other modules ask a counter's Kind what they need to know, instead of testing which kind it is. The
counting itself is done by the kind's Aggregator; see crdt/aggregators.py.
"""

from typing import NamedTuple


class Kind(NamedTuple):
    """What a counter counts.

    Attributes:
        tag: What follows the width in the names of such counters.
        is_additive: Whether increments are amounts that add up. Only then can a counter have bounds
            or be reset to a number other than 0.
        max_exact: The count above which counts are estimates, or None if they never are.
    """

    tag: str
    is_additive: bool
    max_exact: int | None

    @property
    def has_estimates(self) -> bool:
        return self.max_exact is not None

    def is_exact(self, count: int) -> bool:
        return self.max_exact is None or count <= self.max_exact


SUM = Kind(tag="", is_additive=True, max_exact=None)
UNIQUE = Kind(tag=":unique", is_additive=False, max_exact=10_000)

KIND_BY_TAG = {kind.tag: kind for kind in (SUM, UNIQUE)}
